package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"time"
)

const (
	writers   = 50
	lineSize  = 100
	perSecond = 26_000 // lines that each task tries to write
)

// follow measures the throughput of `cluster job logs -f` with many busy allocations, and counts
// missing lines.
//
// CPU limits the rate: the CLI and the agent each use half of what the writing tasks leave.
func (b *bench) follow(ctx context.Context) (err error) {
	a, err := b.startOnDisk(ctx, "follow")
	if err != nil {
		return err
	}
	defer a.stop()
	self, err := os.Executable()
	if err != nil {
		return err
	}
	one := task(self, "write")
	one["LogConfig"] = map[string]any{"MaxFiles": 3, "MaxFileSizeMB": 20}
	if err := a.register(ctx, "writers", "service", writers, one); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, a.purge(ctx, "writers")) }()
	if err := a.awaitRunning(ctx, "writers", writers); err != nil {
		return err
	}
	following, stop := context.WithCancel(ctx)
	defer stop()
	cmd := measuredCommand(following, b.program, "job", "logs", "-address", a.address, "-f", "writers")
	output, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	defer func() { stop(); _ = cmd.Wait() }()
	lines := &lineCounter{last: map[string]int{}}
	from := bufio.NewReaderSize(output, 1<<20)
	if err := lines.read(from, time.Now().Add(b.settle)); err != nil { // skip the backlog
		return err
	}
	before, start := lines.number, time.Now()
	if err := lines.read(from, start.Add(b.idle/3)); err != nil {
		return err
	}
	rate := float64(lines.number-before) * lineSize / 1e6 / time.Since(start).Seconds()
	fmt.Printf("follow: output of %d allocations on one node, in lines of %d bytes: %.0f MB/s of the %d offered; %d of %d lines missing\n",
		len(lines.last), lineSize, rate, writers*perSecond*lineSize/1_000_000, lines.missing, lines.number)
	return nil
}

// lineCounter counts the numbered lines of several writers, each prefixed with its label.
type lineCounter struct {
	last            map[string]int // the latest number, by label
	number, missing int
}

func (c *lineCounter) read(from *bufio.Reader, until time.Time) error {
	for c.number%1000 != 0 || time.Now().Before(until) {
		line, err := from.ReadSlice('\n')
		if err != nil {
			return fmt.Errorf("read command output: %w", err)
		}
		at := bytes.LastIndexByte(line, ' ') + 1
		n, err := strconv.Atoi(string(line[at : len(line)-1]))
		if err != nil {
			return err
		}
		if last, known := c.last[string(line[:at])]; known {
			c.missing += n - last - 1
		}
		c.last[string(line[:at])] = n
		c.number++
	}
	return nil
}

// write is the task. It prints numbered lines in ten batches per second.
func write(to io.Writer) error {
	text := make([]byte, 0, perSecond/10*lineSize)
	beat := time.NewTicker(time.Second / 10)
	defer beat.Stop()
	for n := 1; ; <-beat.C {
		text = text[:0]
		for range perSecond / 10 {
			text = fmt.Appendf(text, "%0*d\n", lineSize-1, n)
			n++
		}
		if _, err := to.Write(text); err != nil {
			return err
		}
	}
}
