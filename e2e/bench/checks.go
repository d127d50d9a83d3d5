package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
)

// checks measures the cost of health-checking many tasks every second. All checks connect to a port
// of this process.
//
// Each check opens a new connection, because a task that cannot accept one is not healthy. Opening
// and closing connections takes 61 % of the CPU for tcp checks and 44 % for http checks, whose
// requests take another 17 %.
func (b *bench) checks(ctx context.Context) error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	healthy := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = healthy.Serve(listener)
	}()
	defer func() { healthy.Close(); <-done }()
	a, err := b.startOnDisk(ctx, "checks")
	if err != nil {
		return err
	}
	defer a.stop()
	_, port, _ := net.SplitHostPort(listener.Addr().String())
	for _, kind := range []string{"", "tcp", "http"} {
		if err := b.measureChecks(ctx, a, kind, port); err != nil {
			return err
		}
	}
	return nil
}

// measureChecks measures tasks with checks of one type, or without checks if kind is "".
func (b *bench) measureChecks(ctx context.Context, a *agent, kind, port string) (err error) {
	id := "checked-" + kind
	one := task("/bin/sleep", "1000000")
	if kind != "" {
		one["Services"] = []any{map[string]any{"Name": id, "PortLabel": port, "Checks": []any{map[string]any{
			"Type": kind, "Path": "/health", "Interval": int64(1e9), "Timeout": int64(1e9)}}}}
	}
	if err := a.register(ctx, id, "service", idleTasks, one); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, a.purge(ctx, id)) }()
	if err := a.awaitRunning(ctx, id, idleTasks); err != nil {
		return err
	}
	wait(3 * b.settle)
	procs, err := findProcesses(a.cmd.Process.Pid)
	if err != nil {
		return err
	}
	from, to, err := procs.usageOver(b.idle)
	if err != nil {
		return err
	}
	kind = cmp.Or(kind, "no")
	fmt.Printf("checks: %d tasks with %s check each second: %s\n", idleTasks, kind, to.since(from))
	return nil
}
