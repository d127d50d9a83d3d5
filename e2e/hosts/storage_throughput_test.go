//go:build linux

// This file compares the speed of a replicated volume with that of DRBD set up by hand.

package hosts

import (
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"text/tabwriter"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/internal/vm"
	"github.com/cluster/cluster/internal/storage/volumestatus"
)

var throughputRounds = flag.Int("throughput.rounds", 0, "how often TestStorageThroughput measures each setup")

// writeLoads are operands of dd. amount is what one run writes, in the unit of the result.
var writeLoads = []struct {
	name, operands string
	amount         float64
}{
	{"sequential MiB/s", "bs=1M count=40 conv=fsync", 40},
	{"fsyncs/s", "bs=4K count=300 oflag=sync", 300},
}

// TestStorageThroughput is a benchmark. Each setup differs from the previous one in one respect, so that
// a gap can be attributed to encryption, the loop device or the product's options. Run it as root:
//
//	go test -v -timeout 0 ./e2e/hosts -run TestStorageThroughput -throughput.rounds 15
func TestStorageThroughput(t *testing.T) {
	if *throughputRounds == 0 && !testing.Short() {
		t.Skip("set -throughput.rounds, for example to 15")
	}
	w := &workload{storageCluster: newStorageCluster(t, vm.System(*guestSystem), 2)}
	a, b := w.guests[0], w.guests[1]
	w.cli("volume create -name data -node a -replicas 2 -capacity 64MiB")
	r := w.awaitReplication("replicas in sync", (*cluster.Replication).Redundant)
	own, peer := w.replicaEndpoints(a)
	for _, g := range w.guests {
		w.run(g, "handmade up %s %s %s %s", a.Link.Address(), b.Link.Address(), own.Addr(), peer.Addr())
	}
	w.run(a, "handmade mount")
	setups := []struct{ name, dir string }{
		{"by hand: device, LAN", "/run/handmade/lan"},
		{"by hand: device, WireGuard", "/run/handmade/tunnel"},
		{"by hand: loop, WireGuard", "/run/handmade/loop"},
		{"replicated volume", volumestatus.PrimaryStatus(r).MountPath},
	}

	var report strings.Builder
	table := tabwriter.NewWriter(&report, 0, 0, 3, ' ', 0)
	for _, load := range writeLoads {
		rates := make([][]float64, len(setups))
		for round := range 1 + *throughputRounds {
			for turn := range setups {
				i := (round + turn) % len(setups)
				if rate := load.amount / w.timeWrite(a, setups[i].dir, load.operands); round > 0 { // the first one warms up
					rates[i] = append(rates[i], rate)
				}
			}
		}
		fmt.Fprintf(table, "\n%s\tmedian (quartiles)\tto the previous row\tto the first row\n", load.name)
		for i, setup := range setups {
			fmt.Fprintf(table, "%s\t%s\t%s\t%s\n", setup.name, quartiles("%.1f", rates[i]),
				quartiles("%.2f", ratios(rates[i], rates[max(0, i-1)])), quartiles("%.2f", ratios(rates[i], rates[0])))
		}
	}
	w.check(table.Flush())
	t.Log(report.String())
	if lost := w.run(a, "dmesg | grep 'conn( Connected -> ' || :"); lost != "" {
		t.Errorf("the results are invalid, because a resource has lost its peer:\n%s", lost)
	}
}

var ddSeconds = regexp.MustCompile(`copied, ([0-9.]+) s`)

// timeWrite returns the seconds that dd takes to write a new file.
func (c *storageCluster) timeWrite(g *guest, dir, operands string) float64 {
	c.t.Helper()
	out := c.run(g, "cd %s; rm -f file; sync -f .; dd if=/dev/zero of=file %s 2>&1", dir, operands)
	match := ddSeconds.FindStringSubmatch(out)
	if match == nil {
		c.t.Fatalf("dd printed no time: %s", out)
	}
	seconds, err := strconv.ParseFloat(match[1], 64)
	c.check(err)
	return seconds
}

// ratios pairs the results of each round, which had similar noise.
func ratios(values, base []float64) (all []float64) {
	for round, value := range values {
		all = append(all, value/base[round])
	}
	return all
}

func quartiles(format string, values []float64) string {
	sorted, n := slices.Sorted(slices.Values(values)), len(values)
	return fmt.Sprintf(format+" ("+format+" to "+format+")", sorted[n/2], sorted[n/4], sorted[n*3/4])
}
