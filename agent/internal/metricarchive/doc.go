// Package metricarchive keeps a node's metrics on disk for 30 days: those of the host, and of its
// jobs, ingress routes and volumes.
//
// Samples are collected in memory in steps of one minute. Every ten minutes they are appended to
// the file of the day, so a flash card sees few writes. As a file ages, it is rewritten with coarser
// steps, each of which keeps its mean and its peak. Queries read the files, and nothing is cached.
//
// A file is a sequence of records, each with its own checksum, names and times. A reader skips
// damaged bytes and continues with the next record.
package metricarchive
