// This file measures how builds scale with their context.

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// contextBuilder builds contexts that are copied whole into an empty image.
type contextBuilder struct {
	*bench
	agent *agent
}

const contextTag = "cluster-bench-context:1"

// buildContexts times unchanged rebuilds in turns with `docker build`, and measures the disk space of a large COPY.
// It needs root and a Docker engine.
func (b *bench) buildContexts(ctx context.Context) error {
	a, err := b.startOnDisk(ctx, "contexts")
	if err != nil {
		return err
	}
	defer a.stop()
	defer exec.Command("docker", "image", "rm", contextTag).Run()
	c := contextBuilder{b, a}
	return errors.Join(c.measureLargeCopy(ctx), c.measureRebuilds(ctx, 5000), c.measureRebuilds(ctx, 50_000))
}

// build builds the directory with `cluster` or `docker`, and returns the CPU time of that command.
func (c contextBuilder) build(ctx context.Context, program, dir string) (time.Duration, error) {
	command := exec.CommandContext(ctx, "docker", "build", "-f", "-", "-t", contextTag, dir)
	if program == "cluster" {
		command = exec.CommandContext(ctx, c.program, "image", "build", "-address", c.agent.address, "-f", "-", "-t", contextTag, dir)
	}
	command.Stdin, command.Env = strings.NewReader("FROM scratch\nCOPY . /app\n"), append(os.Environ(), "XDG_CACHE_HOME="+c.dir)
	if out, err := command.CombinedOutput(); err != nil {
		return 0, fmt.Errorf("%s: %w:\n%s", program, err, out)
	}
	return command.ProcessState.UserTime() + command.ProcessState.SystemTime(), nil
}

func (c contextBuilder) measureRebuilds(ctx context.Context, files int) error {
	dir := filepath.Join(c.dir, fmt.Sprint("files-", files))
	for i := range files {
		if err := writeRandom(filepath.Join(dir, fmt.Sprint(i/2500, "/", i/50, "/", i)), 4<<10); err != nil {
			return err
		}
	}
	wait(3 * time.Second) // the checksums of newer files are not cached
	procs, err := findProcesses(c.agent.cmd.Process.Pid)
	if err != nil {
		return err
	}
	times, cpu := map[string][]time.Duration{}, []time.Duration{}
	for round := range 1 + c.rounds {
		for _, program := range []string{"cluster", "docker"} {
			before, beforeErr := procs.usage()
			own, err := c.build(ctx, program, dir)
			after, afterErr := procs.usage()
			if err := errors.Join(err, beforeErr, afterErr); err != nil {
				return err
			}
			if round > 0 { // the first fills the cache
				times[program] = append(times[program], after.at.Sub(before.at))
			}
			if round > 0 && program == "cluster" {
				cpu = append(cpu, own+after.ticks-before.ticks)
			}
		}
	}
	fmt.Printf("contexts: unchanged rebuild with %d files: %s\n  CPU of the command and the node: %s\n  docker build: %s\n",
		files, summarize(times["cluster"]), summarize(cpu), summarize(times["docker"]))
	return nil
}

func (c contextBuilder) measureLargeCopy(ctx context.Context) error {
	dir := filepath.Join(c.dir, "large")
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	file, err := os.Create(filepath.Join(dir, "data"))
	if err != nil {
		return err
	}
	_, err = io.CopyN(file, rand.Reader, 1e9)
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}
	if _, err := c.build(ctx, "cluster", dir); err != nil {
		return err
	}
	used, err := exec.CommandContext(ctx, "du", "-sx", "--block-size=1MB", filepath.Join(c.dir, "contexts")).Output()
	if err != nil {
		return fmt.Errorf("du: %w", err)
	}
	fmt.Printf("contexts: after a COPY of 1,000 MB, the data directory has %s MB\n", strings.Fields(string(used))[0])
	return nil
}
