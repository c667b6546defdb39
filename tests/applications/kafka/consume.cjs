// Joins a consumer group with KafkaJS, and prints each message of a topic as "VALUE@PARTITION".
// Usage: consume.cjs BROKERS TOPIC
const { Kafka, logLevel } = require("kafkajs");

async function consume(brokers, topic) {
  const kafka = new Kafka({ brokers: brokers.split(","), logLevel: logLevel.ERROR });
  const consumer = kafka.consumer({ groupId: "readers" });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({ eachMessage: ({ message, partition }) => console.log(`${message.value}@${partition}`) });
}

consume(...process.argv.slice(2));
