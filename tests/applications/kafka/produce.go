// Starts a kafka-go producer with its defaults, and sends one message to each partition.
// Usage: produce BROKERS TOPIC PARTITIONS VALUE
package main

import (
	"context"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/segmentio/kafka-go"
)

func main() {
	partitions, err := strconv.Atoi(os.Args[3])
	if err != nil {
		log.Fatal(err)
	}
	writer := kafka.Writer{
		Addr:  kafka.TCP(strings.Split(os.Args[1], ",")...),
		Topic: os.Args[2],
		// By default, it would neither wait for a response nor notice a failure.
		RequiredAcks: kafka.RequireAll,
		BatchSize:    1,
	}
	// The default balancer takes the partitions in turn.
	messages := make([]kafka.Message, partitions)
	for index := range messages {
		messages[index].Value = []byte(os.Args[4])
	}
	if err := writer.WriteMessages(context.Background(), messages...); err != nil {
		log.Fatal(err)
	}
}
