//go:build linux

package image

import (
	"fmt"
	"math/rand/v2"
	"os/exec"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// BenchmarkPull pulls an image with five layers and 10,000 files (200 MB) from a loopback registry.
// If Docker Engine is available, it pulls the same image for comparison, on the same host and,
// through TMPDIR, the same disk.
//
// A pull takes 2.7 s of CPU, mostly in the kernel's file creation.
func BenchmarkPull(b *testing.B) {
	const layers, each, size = 5, 2000, 20 << 10
	words := strings.Fields("node job group task alloc index epoch status code signal until volume file plugin option container image warning slot peer name protocol")
	rng := rand.New(rand.NewPCG(1, 2))
	prose := func(size int) string {
		var text strings.Builder
		for text.Len() < size {
			text.WriteString(words[rng.IntN(len(words))])
			fmt.Fprintf(&text, " %x ", rng.Uint32N(1<<12))
		}
		return text.String()[:size]
	}
	var all []v1.Layer
	for i := range layers {
		var files []tarEntry
		for j := range each {
			files = append(files, fileEntry(fmt.Sprintf("srv/%d/%d/%d", i, j/50, j), prose(1+rng.IntN(2*size))))
		}
		all = append(all, layerOf(b, files...))
	}
	registry := newTestRegistry(b)
	ref := registry.push(b, "large:1", imageOf(b, all...))
	docker, err := exec.LookPath("docker")
	if err == nil {
		err = exec.Command(docker, "info").Run()
	}
	if err != nil {
		b.Log("Docker is not installed: ", err)
	}
	var ours, theirs time.Duration
	for b.Loop() {
		s := openStore(b, b.TempDir(), Settings{})
		begin := time.Now()
		mustPull(b, s, ref)
		ours += time.Since(begin)
		if err != nil {
			continue
		}
		begin = time.Now()
		if out, err := exec.Command(docker, "pull", ref.String()).CombinedOutput(); err != nil {
			b.Fatalf("%v: %s", err, out)
		}
		theirs += time.Since(begin)
		if out, err := exec.Command(docker, "rmi", ref.String()).CombinedOutput(); err != nil {
			b.Fatalf("%v: %s", err, out)
		}
	}
	b.ReportMetric(ours.Seconds()/float64(b.N), "s/pull")
	if err == nil {
		b.ReportMetric(theirs.Seconds()/float64(b.N), "s/engine")
	}
}
