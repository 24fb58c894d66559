package main

import (
	"context"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// take fences earlier owners. It returns the new epoch and the stored offset, which is start for a new resource.
func take(ctx context.Context, db *pgxpool.Pool, resource, holder string, start int64) (epoch, next int64, err error) {
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		const query = "SELECT epoch, coalesce(next_offset, $3) FROM tenure_fence_take($1, $2)"
		if err := tx.QueryRow(ctx, query, resource, holder, start).Scan(&epoch, &next); err != nil {
			return err
		}

		_, err := tx.Exec(ctx, "SELECT tenure_fence_write($1, $2, $3)", resource, epoch, next)
		return err
	})
	return epoch, next, err
}

// write stores records and the next offset in one transaction. A stale epoch fails with SQLSTATE TN002.
func write(ctx context.Context, db *pgxpool.Pool, resource string, epoch int64, records []*kafka.Message, next int64) error {
	return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "SELECT tenure_fence_begin($1, $2)", resource, epoch); err != nil {
			return err
		}
		if err := handle(ctx, tx, records); err != nil {
			return err
		}

		_, err := tx.Exec(ctx, "SELECT tenure_fence_end($1)", next)
		return err
	})
}

// handle runs the application's statements. It must not commit.
func handle(ctx context.Context, tx pgx.Tx, records []*kafka.Message) error {
	var batch pgx.Batch
	for _, record := range records {
		batch.Queue("INSERT INTO received (payload) VALUES ($1)", record.Value)
	}
	return tx.SendBatch(ctx, &batch).Close()
}
