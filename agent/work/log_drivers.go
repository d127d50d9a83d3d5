// This file runs the forwarders of tasks with the log driver journald or syslog.

package work

import (
	"context"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/work/internal/logforward"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// forwarderGCDelay is how long a forwarder can keep a finished allocation from garbage collection.
const forwarderGCDelay = 10 * time.Second

// logForwarders holds the running forwarders of a node. They outlive the runners of their allocations,
// until the last lines are sent.
type logForwarders struct {
	group sync.WaitGroup

	mu     sync.Mutex
	byPath map[string]*logforward.Forwarder // by logforward.Config.StatePath
}

func (n *Node) logDriverDir() string { return filepath.Join(n.config.Dir, "log-drivers") }

// forwarderConfig returns the configuration for the forwarder of the i-th task.
func (r *allocRunner) forwarderConfig(ctx context.Context, i int) logforward.Config {
	task := r.record().Tasks[i].Name
	return logforward.Config{
		StatePath: filepath.Join(r.node.logDriverDir(), r.id.String()+"."+strconv.Itoa(i)),
		Tree:      r.node.fileTree(r),
		Task:      task,
		Finished:  r.done,
		IsWriting: func() bool {
			t := r.record().Tasks[i]
			return t.Stage == stageStarting || t.Stage == stageRunning
		},
		Report: func(text string) {
			r.log.Warn("log driver status changed", "task", task, "status", text)
			r.post(ctx, func() { r.setRecord(r.rec.withEvent(i, cluster.EventHookMessage, text, now()), persistNone) })
		},
	}
}

// logTargetSetter returns the driver.Task.SetLogTarget of the i-th task.
func (r *allocRunner) logTargetSetter(i int, notice func(string)) func(driver.LogTarget) {
	return func(target driver.LogTarget) {
		n := r.node
		n.mu.Lock()
		ctx := n.runCtx
		n.mu.Unlock()
		config := r.forwarderConfig(ctx, i)
		n.forwarders.mu.Lock()
		f, isRunning := n.forwarders.byPath[config.StatePath]
		n.forwarders.mu.Unlock()
		if !isRunning && target.Type == "" {
			return
		}
		if !isRunning {
			f = logforward.New(config)
		}
		if err := f.SetTarget(target); err != nil {
			driver.Warn(notice, fmt.Sprintf("cannot store the log driver's state, so it stops when the agent restarts: %v", err))
		}
		if !isRunning {
			r.runForwarder(ctx, f, config.StatePath)
		}
	}
}

// restoreForwarders continues the forwarders of the previous agent. It must precede the runners.
func (n *Node) restoreForwarders(ctx context.Context) {
	for _, name := range logforward.Stored(n.logDriverDir()) {
		allocText, taskText, _ := strings.Cut(name, ".")
		id, _ := cluster.ParseID(allocText) // no runner has the zero ID
		i, err := strconv.Atoi(taskText)
		r := n.runner(id)
		if r == nil || err != nil || i < 0 || i >= len(r.record().Tasks) {
			logforward.Remove(filepath.Join(n.logDriverDir(), name))
			continue
		}
		config := r.forwarderConfig(ctx, i)
		f, err := logforward.Restore(config)
		if err != nil {
			logforward.Remove(config.StatePath)
			n.forwarders.group.Go(func() {
				config.Report(fmt.Sprintf("cannot read the log driver's state: %v; output goes only to the log files until you restart the task", err))
			})
			continue
		}
		r.runForwarder(ctx, f, config.StatePath)
	}
}

func (r *allocRunner) runForwarder(ctx context.Context, f *logforward.Forwarder, path string) {
	all := &r.node.forwarders
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byPath == nil {
		all.byPath = map[string]*logforward.Forwarder{}
	}
	all.byPath[path] = f
	stopped := make(chan struct{})
	all.group.Go(func() {
		defer close(stopped)
		f.Run(ctx)
		all.mu.Lock()
		defer all.mu.Unlock()
		delete(all.byPath, path)
	})
	r.readers.Add(1)
	all.group.Go(func() {
		<-r.done
		select {
		case <-stopped:
		case <-time.After(forwarderGCDelay):
		}
		r.readers.Add(-1)
		r.node.triggerGC()
	})
}
