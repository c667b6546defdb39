// Starts a KafkaJS producer with its defaults, and sends one message to each partition.
// Usage: produce.cjs BROKERS TOPIC PARTITIONS VALUE
const { Kafka, logLevel } = require("kafkajs");

async function produce(brokers, topic, partitions, value) {
  const producer = new Kafka({ brokers: brokers.split(","), logLevel: logLevel.NOTHING }).producer();
  await producer.connect();
  const messages = Array.from({ length: Number(partitions) }, (_, partition) => ({ partition, value }));
  await producer.send({ topic, messages });
}

produce(...process.argv.slice(2)).then(() => process.exit(0), (error) => {
  console.error(error.message);
  process.exit(1);
});
