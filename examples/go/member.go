package main

import (
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"time"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	batchRecords = 500
	timeoutMs    = 10_000
)

type member struct {
	consumer      *kafka.Consumer
	db            *pgxpool.Pool
	topic, prefix string
	assigned      map[int32]*partition
}

type partition struct {
	epoch   int64 // 0 until the partition is acquired
	next    int64 // the offset in the database
	records []*kafka.Message
	retryAt time.Time
}

func (m *member) run(ctx context.Context) error {
	if err := m.consumer.Subscribe(m.topic, m.rebalance); err != nil {
		return err
	}

	for mirrored := time.Now(); ctx.Err() == nil; {
		if err := m.poll(); err != nil {
			return err
		}

		for index, p := range m.assigned {
			if err := m.advance(ctx, index, p); err != nil {
				// Acquiring again resumes at the stored offset, which also resolves a lost COMMIT response.
				log.Printf("partition %d: %v", index, err)
				*p = partition{retryAt: time.Now().Add(200*time.Millisecond + rand.N(400*time.Millisecond))}
			}
		}

		if time.Since(mirrored) >= time.Second {
			m.mirror()
			mirrored = time.Now()
		}
	}
	return nil
}

// rebalance accepts every assignment, as librdkafka requires. A partition waits at its end until it is acquired.
func (m *member) rebalance(consumer *kafka.Consumer, event kafka.Event) error {
	switch event := event.(type) {
	case kafka.AssignedPartitions:
		for i, added := range event.Partitions {
			m.assigned[added.Partition] = &partition{}
			event.Partitions[i].Offset = kafka.OffsetEnd
		}
		if consumer.GetRebalanceProtocol() == "COOPERATIVE" {
			return consumer.IncrementalAssign(event.Partitions)
		}
		return consumer.Assign(event.Partitions)

	case kafka.RevokedPartitions:
		for _, revoked := range event.Partitions {
			delete(m.assigned, revoked.Partition)
		}
	}
	return nil
}

// poll collects the available records of acquired partitions.
func (m *member) poll() error {
	for count, waitMs := 0, 100; count < batchRecords; count, waitMs = count+1, 0 {
		switch event := m.consumer.Poll(waitMs).(type) {
		case nil:
			return nil
		case *kafka.Message:
			if event.TopicPartition.Error != nil {
				return event.TopicPartition.Error
			}
			if p := m.assigned[event.TopicPartition.Partition]; p != nil && p.epoch != 0 {
				p.records = append(p.records, event)
			}
		case kafka.Error:
			if event.IsFatal() || event.Code() == kafka.ErrAutoOffsetReset {
				return event
			}
			log.Print(event)
		}
	}
	return nil
}

// advance acquires the partition or writes its records.
func (m *member) advance(ctx context.Context, index int32, p *partition) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	resource := fmt.Sprintf("%s/%d", m.prefix, index)
	if p.epoch == 0 && time.Now().After(p.retryAt) {
		return m.acquire(ctx, resource, index, p)
	}
	if len(p.records) == 0 {
		return nil
	}

	next := int64(p.records[len(p.records)-1].TopicPartition.Offset) + 1
	if err := write(ctx, m.db, resource, p.epoch, p.records, next); err != nil {
		return err
	}
	p.next, p.records = next, nil
	return nil
}

func (m *member) acquire(ctx context.Context, resource string, index int32, p *partition) error {
	start, err := m.groupOffset(index)
	if err != nil {
		return err
	}

	// Kafka refuses the commit of an expired member, which would otherwise fence the real owner.
	if _, err := m.consumer.CommitOffsets([]kafka.TopicPartition{m.at(index, start)}); err != nil {
		return err
	}

	if p.epoch, p.next, err = take(ctx, m.db, resource, m.consumer.String(), start); err != nil {
		return err
	}
	return m.consumer.Seek(m.at(index, p.next), timeoutMs)
}

// groupOffset returns the offset committed in Kafka, or else the earliest one.
func (m *member) groupOffset(index int32) (int64, error) {
	committed, err := m.consumer.Committed([]kafka.TopicPartition{m.at(index, 0)}, timeoutMs)
	if err != nil {
		return 0, err
	}
	if found := committed[0]; found.Error != nil || found.Offset >= 0 {
		return int64(found.Offset), found.Error
	}

	earliest, _, err := m.consumer.QueryWatermarkOffsets(m.topic, index, timeoutMs)
	return earliest, err
}

// mirror copies the stored offsets to Kafka for lag monitoring.
func (m *member) mirror() {
	var offsets []kafka.TopicPartition
	for index, p := range m.assigned {
		if p.epoch != 0 {
			offsets = append(offsets, m.at(index, p.next))
		}
	}
	if len(offsets) == 0 {
		return
	}

	if _, err := m.consumer.CommitOffsets(offsets); err != nil {
		log.Printf("cannot copy offsets to Kafka: %v", err)
	}
}

func (m *member) at(index int32, offset int64) kafka.TopicPartition {
	return kafka.TopicPartition{Topic: &m.topic, Partition: index, Offset: kafka.Offset(offset)}
}
