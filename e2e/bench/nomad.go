package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// comparisonConfig is the configuration of both programs: raw_exec and private ports. nomadConfig
// also keeps Nomad from querying cloud metadata services and its vendor's update server.
const comparisonConfig = `bind_addr = "127.0.0.1"
ports {
  http = %d
  rpc  = %d
  serf = %d
}
plugin "raw_exec" {
  config { enabled = true }
}
`

const nomadConfig = `disable_update_check = true
client {
  options {
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean"
    "driver.allowlist"     = "raw_exec"
  }
}
`

// burstJobs is the number of jobs in a burst.
const burstJobs = 200

// comparisonResult holds one program's measurements, one per round.
type comparisonResult struct {
	ready     []time.Duration // from exec until the node is ready
	running   []time.Duration // from submitting a job until its process runs
	burst     []time.Duration // from submitting the first of burstJobs until the last is complete
	submitted []time.Duration // from submitting the first of burstJobs until the last is accepted
	idle      []int64         // bytes of memory before the first job
}

// compareWithNomad alternately measures this binary and the Nomad binary in NOMAD_BIN.
//
// The node runs the first jobs while the others are submitted, so the rate of submissions depends on the CPU time of
// a whole job. The API has 7 % of that; most is the creation and removal of files, cgroups and processes.
func (b *bench) compareWithNomad(ctx context.Context) error {
	nomad := os.Getenv("NOMAD_BIN")
	if nomad == "" {
		fmt.Println("nomad: skipped, because NOMAD_BIN is not set")
		return nil
	}
	programs := []struct {
		name, path, config string
		result             comparisonResult
	}{{name: "cluster", path: b.program}, {name: "nomad", path: nomad, config: nomadConfig}}
	for range b.rounds {
		for i := range programs {
			p := &programs[i]
			if err := b.compareOnce(ctx, p.path, p.config, &p.result); err != nil {
				return fmt.Errorf("%s: %w", p.name, err)
			}
		}
	}
	for _, p := range programs {
		f := p.result
		fmt.Printf("nomad: %s\n", p.name)
		fmt.Printf("  agent start to node ready: %s\n", summarize(f.ready))
		lowest, highest := f.idle[0], f.idle[0]
		for _, bytes := range f.idle {
			lowest, highest = min(lowest, bytes), max(highest, bytes)
		}
		fmt.Printf("  memory when idle: %.0f to %.0f MB\n", megabytes(lowest), megabytes(highest))
		fmt.Printf("  job submitted to process running: %s\n", summarize(f.running))
		fmt.Printf("  submitting %d jobs: %s\n", burstJobs, summarize(f.submitted))
		fmt.Printf("  %d jobs submitted, until the last finishes: %s\n", burstJobs, summarize(f.burst))
	}
	return nil
}

// compareOnce measures one round of one program.
func (b *bench) compareOnce(ctx context.Context, program, more string, f *comparisonResult) (err error) {
	dir, err := os.MkdirTemp(b.dir, "nomad-")
	if err != nil {
		return err
	}
	ports, err := freePorts(3)
	if err != nil {
		return err
	}
	config := filepath.Join(dir, "agent.hcl")
	if err := os.WriteFile(config, []byte(fmt.Sprintf(comparisonConfig, ports[0], ports[1], ports[2])+more), 0o644); err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(dir, "agent.log"))
	if err != nil {
		return err
	}
	a := &agent{log: log, cmd: measuredCommand(ctx, program, "agent", "-dev", "-config", config)}
	a.cmd.Stdout, a.cmd.Stderr = log, log
	if a.api, err = api.New(api.Config{Address: "http://127.0.0.1:" + strconv.Itoa(ports[0])}); err != nil {
		return err
	}
	begin := time.Now()
	if err := a.cmd.Start(); err != nil {
		return err
	}
	defer a.stop()
	defer func() {
		if text, _ := os.ReadFile(log.Name()); err != nil {
			err = fmt.Errorf("%w; its log ends:\n%s", err, text[max(0, len(text)-2000):])
		}
	}()
	if err := a.awaitReady(ctx); err != nil {
		return err
	}
	f.ready = append(f.ready, time.Since(begin))
	wait(b.settle)
	procs, err := findProcesses(a.cmd.Process.Pid)
	if err != nil {
		return err
	}
	idle, err := procs.usage()
	if err != nil {
		return err
	}
	f.idle = append(f.idle, idle.pss)
	self, err := os.Executable()
	if err != nil {
		return err
	}
	for i := range 15 {
		id, file := "one-"+strconv.Itoa(i), filepath.Join(dir, "stamp-"+strconv.Itoa(i))
		submitted := time.Now()
		if err := a.submit(ctx, id, "batch", 1, self, "stamp", file); err != nil {
			return err
		}
		at, err := awaitStamp(ctx, file)
		if err != nil {
			return err
		}
		f.running = append(f.running, at.Sub(submitted))
		if err := a.awaitDead(ctx, id); err != nil {
			return err
		}
	}
	submitted, took, err := a.burst(ctx)
	f.submitted = append(f.submitted, submitted)
	f.burst = append(f.burst, took)
	return err
}

// burst submits burstJobs jobs, eight at a time, and waits until all are complete. It returns the
// time until the last was accepted, and until the last was complete.
func (a *agent) burst(ctx context.Context) (submitted, finished time.Duration, err error) {
	begin := time.Now()
	var submitters sync.WaitGroup
	errs := make([]error, 8)
	for i := range errs {
		submitters.Go(func() {
			for job := i; job < burstJobs && errs[i] == nil; job += len(errs) {
				errs[i] = a.submit(ctx, "many-"+strconv.Itoa(job), "batch", 1, "/bin/true")
			}
		})
	}
	submitters.Wait()
	if err := errors.Join(errs...); err != nil {
		return 0, 0, err
	}
	submitted = time.Since(begin)
	for {
		jobs, _, err := a.api.Jobs(ctx, api.Query{Prefix: "many-"})
		if err != nil {
			return 0, 0, err
		}
		over := 0
		for _, j := range jobs {
			if j.Status == cluster.JobStatusDead {
				over++
			}
		}
		if took := time.Since(begin); over == burstJobs {
			return submitted, took, nil
		} else if took > 10*waitTimeout {
			return 0, 0, fmt.Errorf("%d of %d jobs have finished after %v", over, burstJobs, took)
		}
		wait(100 * pollInterval)
	}
}

// freePorts returns n unused loopback ports.
func freePorts(n int) (ports []int, err error) {
	for range n {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer listener.Close()
		ports = append(ports, listener.Addr().(*net.TCPAddr).Port)
	}
	return ports, nil
}
