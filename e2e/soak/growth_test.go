// This file tests that deployments do not make a node grow without bound.

package soak

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"

	"github.com/cluster/cluster/e2e/fleet"
)

var deploymentsFlag = flag.Int("soak.deployments", 0, "the number of deployments of TestGrowthLevelsOff; 0 skips it")

const (
	growthProjects = 10 // deployed concurrently
	growthBatch    = 5  // deployments of each project between two samples
)

var growthFiles = map[string]string{
	".env":          "SECRET=s<version>\n",
	"Dockerfile":    builtDockerfile,
	".dockerignore": "*\n",
}

// growthService returns the Compose file of a project. The first project builds a new image each
// time, and the second gives its service and host a new name, like a preview environment.
func growthService(project int) string {
	name, image := fmt.Sprint("app", project), "image: "+baseImage
	switch project {
	case 0:
		image = "build: ."
	case 1:
		name += "-<version>"
	}
	return fmt.Sprintf(`services:
  %[1]s:
    %[2]s
    restart: always
    command: [/workload, serve, %[1]s]
    environment: {SECRET: "${SECRET}"}
    x-cluster: {host: %[1]s.test, port: 8080}
`, name, image)
}

// TestGrowthLevelsOff deploys to a single node, whose agent is never restarted. The peaks of its
// memory and data directory in the last third of the run must not be much above those in the second.
// It saves the agent's heap profiles, for `go tool pprof -base`.
func TestGrowthLevelsOff(t *testing.T) {
	if *deploymentsFlag == 0 {
		t.Skip("a long run: `make soak-growth` runs it")
	}
	s := newSoak(t, fleet.Both)
	h := s.hosts[0]
	agent := h.Agent()
	var memory, heap, disk []int64
	for done := 0; done < *deploymentsFlag; {
		must(t, s.deployBatch(done))
		done += growthProjects * growthBatch
		// The periodic collections of history and of image data wait for the monotonic clock, so they
		// are requested.
		must(t, s.advance(3*day))
		must(t, s.await("garbage collection", s.api().CollectGarbage))
		must(t, s.newStep().run("image prune"))
		resident, err := anonymousMemory(h.Processes())
		must(t, err)
		ofAgent, err := anonymousMemory([]int{h.Agent()})
		must(t, err)
		profile, err := h.CLI(t.Context(), "operator", "api", "/v1/agent/pprof/heap?gc=1")
		must(t, err)
		must(t, os.WriteFile(filepath.Join(s.outputDir, fmt.Sprintf("heap-%d.pprof", done)), []byte(profile), 0o644))
		live, err := liveHeap(t.Context(), h)
		must(t, err)
		memory, heap, disk = append(memory, resident), append(heap, live), append(disk, diskUsage(h.Data()))
		t.Logf("%d deployments: %.1f MiB of memory (agent: %.1f, live heap: %.1f), %.1f MiB of data (server: %.1f)",
			done, mib(resident), mib(ofAgent), mib(live), mib(disk[len(disk)-1]), mib(diskUsage(filepath.Join(h.Data(), "server"))))
		s.checkHistory()
	}
	if h.Agent() != agent {
		t.Error("the agent was restarted, which has reset its memory")
	}
	if snapshots, _ := filepath.Glob(filepath.Join(h.Data(), "server/snapshots/*")); len(snapshots) == 0 {
		t.Error("the Raft log was never compacted: run more deployments")
	}
	if err := errors.Join(levelsOff("memory", memory), levelsOff("the live heap", heap), levelsOff("the data directory", disk)); err != nil {
		t.Error(err)
	}
}

func (s *soak) deployBatch(serial int) error {
	errs := make([]error, growthProjects)
	var lanes sync.WaitGroup
	for project := range growthProjects {
		lane, dir := s.newStep(), fmt.Sprint("growth", project)
		lanes.Go(func() {
			for i := 0; i < growthBatch && errs[project] == nil; i++ {
				r := release{version: serial + i, build: serial + i}
				errs[project] = inOrder(
					func() error { return lane.checkOut(dir, r, growthFiles) },
					func() error { return lane.checkOut(dir, r, map[string]string{"compose.yaml": growthService(project)}) },
					func() error { return lane.run("compose -f %s/compose.yaml up --build --remove-orphans -y", dir) })
			}
		})
	}
	lanes.Wait()
	return errors.Join(errs...)
}

func mib(bytes int64) float64 { return float64(bytes) / (1 << 20) }

// levelsOff compares peaks, because the Raft log and the heap grow and shrink in cycles.
func levelsOff(what string, samples []int64) error {
	third := len(samples) / 3
	if third == 0 {
		return fmt.Errorf("%d samples of %s are too few: run more deployments", len(samples), what)
	}
	middle, last := slices.Max(samples[third:2*third]), slices.Max(samples[2*third:])
	if last > middle+middle/10 {
		return fmt.Errorf("%s keeps growing: its peak rose from %.1f to %.1f MiB", what, mib(middle), mib(last))
	}
	return nil
}

func TestSteadyGrowthIsNotLevel(t *testing.T) {
	if levelsOff("growth", []int64{100, 110, 120, 130, 140, 150}) == nil {
		t.Error("steady growth counts as level")
	}
	if err := levelsOff("cycles", []int64{50, 100, 150, 100, 155, 100}); err != nil {
		t.Error(err)
	}
}

var anonymousLine = regexp.MustCompile(`RssAnon:\s+(\d+) kB`)

// anonymousMemory sums the private memory of those processes that run the product's binary.
func anonymousMemory(pids []int) (total int64, err error) {
	for _, pid := range pids {
		program, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid)) // it may have exited
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		if match := anonymousLine.FindSubmatch(status); match != nil && filepath.Base(program) == "cluster" {
			kib, _ := strconv.ParseInt(string(match[1]), 10, 64)
			total += kib << 10
		}
	}
	if total == 0 {
		return 0, errors.New("measure memory: no agent is running")
	}
	return total, nil
}

var heapAllocLine = regexp.MustCompile(`# HeapAlloc = (\d+)`)

// liveHeap returns the agent's heap after a collection. It shows a leak sooner than the private memory,
// which also has garbage and fragmentation.
func liveHeap(ctx context.Context, h *host) (int64, error) {
	text, err := h.CLI(ctx, "operator", "api", "/v1/agent/pprof/heap?gc=1&debug=1")
	match := heapAllocLine.FindStringSubmatch(text)
	if err != nil || match == nil {
		return 0, fmt.Errorf("read the heap profile: %w", cmp.Or(err, errors.New("it has no HeapAlloc")))
	}
	return strconv.ParseInt(match[1], 10, 64)
}

// diskUsage returns the space of the files below a directory, without the mounts of tasks.
func diskUsage(dir string) (total int64) {
	mounts := fleet.Mounts(dir)
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		var stat syscall.Stat_t
		if err != nil || syscall.Lstat(path, &stat) != nil {
			return nil // files vanish meanwhile
		}
		if entry.IsDir() && slices.Contains(mounts, path) {
			return fs.SkipDir
		}
		total += stat.Blocks * 512
		return nil
	})
	return total
}
