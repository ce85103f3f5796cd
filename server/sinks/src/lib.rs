//! Writes batches of messages to PostgreSQL and Kafka.
