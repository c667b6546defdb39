// Prints the lowest number of in-sync replicas among the partitions of a topic, and creates it if necessary.
// Usage: replicas.cjs BROKER TOPIC
const { Kafka, logLevel } = require("kafkajs");

async function describe(broker, topic) {
  const admin = new Kafka({ brokers: [broker], logLevel: logLevel.NOTHING }).admin();
  await admin.connect();
  if (!(await admin.listTopics()).includes(topic)) await admin.createTopics({ topics: [{ topic }] });
  const { topics } = await admin.fetchTopicMetadata({ topics: [topic] });
  console.log(`in sync: ${Math.min(...topics[0].partitions.map((partition) => partition.isr.length))}`);
  process.exit(0);
}

describe(...process.argv.slice(2));
