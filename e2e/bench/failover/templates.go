package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// readerJob has one allocation per node, whose template reads a variable.
const readerJob = `job "reader" {
  group "reader" {
    count = 3
    constraint {
      distinct_hosts = true
    }
    task "reader" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["infinity"]
      }
      template {
        destination = "local/value"
        change_mode = "noop"
        data        = "{{ with nomadVar \"bench/value\" }}{{ .value }}{{ end }}"
      }
    }
  }
}
`

// templates measures the time from writing a variable until three nodes have rendered it.
func (b *bench) templates(ctx context.Context) (err error) {
	f, err := b.open(ctx, threeNodes)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	client := f.Named(threeNodes.first()).API()
	put := func(value string) error {
		_, err := client.Put(ctx, "/v1/var/bench/value", api.Query{}, map[string]any{"Path": "bench/value", "Items": map[string]string{"value": value}}, nil)
		return err
	}
	if err := put("0"); err != nil {
		return err
	}
	job := filepath.Join(b.dir, "reader.hcl")
	if err := os.WriteFile(job, []byte(readerJob), 0o644); err != nil {
		return err
	}
	if _, err := f.Named(threeNodes.first()).CLI(ctx, "job", "run", job); err != nil {
		return err
	}
	var files []string
	for _, n := range f.Nodes() {
		found, err := renderedFile(n)
		if err != nil {
			return err
		}
		files = append(files, found)
	}
	var first, last, stored []time.Duration
	for i := range 5 * b.runs {
		value := strconv.Itoa(i + 1)
		submitted := time.Now()
		if err := put(value); err != nil {
			return err
		}
		answered := time.Now()
		seen := make([]time.Time, len(files))
		err := until(ctx, "every file has the new value", func(context.Context) error {
			left := 0
			for k, file := range files {
				if !seen[k].IsZero() {
					continue
				}
				if text, err := os.ReadFile(file); err == nil && string(text) == value {
					seen[k] = time.Now()
				} else {
					left++
				}
			}
			if left > 0 {
				return fmt.Errorf("%d files have the old value", left)
			}
			return nil
		})
		if err != nil {
			return err
		}
		stored = append(stored, answered.Sub(submitted))
		first = append(first, slices.MinFunc(seen, time.Time.Compare).Sub(answered))
		last = append(last, slices.MaxFunc(seen, time.Time.Compare).Sub(answered))
		if !timeutil.Sleep(ctx, 20*time.Millisecond) { // so that all watchers are blocked before the next change
			return ctx.Err()
		}
	}
	fmt.Printf("  variable write: %s\n", summarize(stored))
	fmt.Printf("  written to the first template rendered: %s\n", summarize(first))
	fmt.Printf("  written to all three rendered: %s\n", summarize(last))
	return nil
}

// renderedFile returns the path of the rendered template on the node.
func renderedFile(n *fleet.Node) (string, error) {
	found, err := filepath.Glob(filepath.Join(n.Data(), "*", "*", "reader", "local", "value"))
	if err != nil || len(found) != 1 {
		return "", errors.Join(err, fmt.Errorf("%s has %d files of the job", n.Name, len(found)))
	}
	return found[0], nil
}
