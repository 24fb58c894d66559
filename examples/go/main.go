// Command fenced copies a topic to PostgreSQL exactly once, as a member of an ordinary Kafka consumer group.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/jackc/pgx/v5/pgxpool"
)

func main() {
	if len(os.Args) < 4 || os.Getenv("DATABASE_URL") == "" {
		log.Fatal("usage: DATABASE_URL=postgres://... fenced GROUP TOPIC bootstrap.servers=HOST:PORT [PROPERTY=VALUE]...")
	}
	if err := run(os.Args[1], os.Args[2], os.Args[3:]); err != nil {
		log.Fatal(err)
	}
}

func run(group, topic string, properties []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	db, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer db.Close()

	config := kafka.ConfigMap{"group.id": group, "enable.auto.commit": false, "auto.offset.reset": "error"}
	for _, property := range properties {
		if err := config.Set(property); err != nil {
			return err
		}
	}
	consumer, err := kafka.NewConsumer(&config)
	if err != nil {
		return err
	}
	defer consumer.Close()

	id, err := topicID(ctx, consumer, topic)
	if err != nil {
		return fmt.Errorf("cannot describe topic %s: %w", topic, err)
	}

	m := member{consumer: consumer, db: db, topic: topic, prefix: group + "/" + id, assigned: map[int32]*partition{}}
	return m.run(ctx)
}

// topicID returns the ID in URL-safe base64, as Tenure writes it. librdkafka prints standard base64.
func topicID(ctx context.Context, consumer *kafka.Consumer, topic string) (string, error) {
	admin, err := kafka.NewAdminClientFromConsumer(consumer)
	if err != nil {
		return "", err
	}
	defer admin.Close()

	result, err := admin.DescribeTopics(ctx, kafka.NewTopicCollectionOfTopicNames([]string{topic}))
	if err != nil {
		return "", err
	}
	found := result.TopicDescriptions[0]
	if found.Error.Code() != kafka.ErrNoError {
		return "", found.Error
	}
	if found.TopicID.GetLeastSignificantBits() == 0 {
		return "", errors.New("the broker reports no topic ID: use Kafka 2.8 or later")
	}
	return strings.NewReplacer("+", "-", "/", "_").Replace(found.TopicID.String()), nil
}
