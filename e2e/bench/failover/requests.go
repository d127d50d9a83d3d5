package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/cluster/cluster/e2e/load"
)

// requests sends 1,000 requests per second to a service while it is updated, and nodes are drained
// and lost.
//
// The slow requests are DNS queries that wait for a restarting agent.
func (b *bench) requests(ctx context.Context) (err error) {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	f, err := b.open(ctx, topology{"a": "node", "b": "node", "c": "node"})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	trial := load.Trial{Self: []string{self, "load"}, Rate: b.rate, Updates: b.runs, Timeout: 10 * time.Second, Say: func(string, ...any) {}}
	result, err := trial.Run(ctx, f, b.dir)
	if err != nil {
		return errors.Join(err, b.logsAsError(f))
	}
	fmt.Printf("  %s", result)
	return nil
}
