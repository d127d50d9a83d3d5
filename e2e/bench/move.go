package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

const (
	// volumeSize is the size of the volume, which has four equal files.
	volumeSize = 1 << 30
	// linkRate is the bandwidth limit between the nodes.
	linkRate = "1gbit"
)

// move measures moving a volume to another node and back, in a network namespace whose bandwidth tc
// limits. It needs root, ip and tc.
func (b *bench) move(ctx context.Context) error {
	for _, tool := range []string{"ip", "tc"} {
		if _, err := exec.LookPath(tool); err != nil || os.Geteuid() != 0 {
			fmt.Println("move     skipped: it needs root, ip and tc")
			return nil
		}
	}
	ns := fmt.Sprintf("cluster-bench-%d", os.Getpid())
	inside := func(args ...string) *exec.Cmd {
		return exec.CommandContext(ctx, "ip", append([]string{"netns", "exec", ns}, args...)...)
	}
	if out, err := exec.CommandContext(ctx, "ip", "netns", "add", ns).CombinedOutput(); err != nil {
		return fmt.Errorf("create network namespace: %w: %s", err, out)
	}
	defer func() { _ = exec.Command("ip", "netns", "del", ns).Run() }()
	for _, line := range []string{"ip link set lo up", "tc qdisc add dev lo root tbf rate " + linkRate + " burst 1mb latency 50ms"} {
		if out, err := inside(strings.Fields(line)...).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", line, err, out)
		}
	}
	output, err := inside("/proc/"+strconv.Itoa(os.Getpid())+"/exe", "line").Output()
	if err != nil {
		return fmt.Errorf("measure link bandwidth: %w", err)
	}
	linkSpeed, err := strconv.ParseFloat(strings.TrimSpace(string(output)), 64)
	if err != nil {
		return err
	}
	first, end, err := b.startMember(inside, "one", "-bootstrap")
	if err != nil {
		return err
	}
	defer end()
	token, err := exec.CommandContext(ctx, b.program, "join-token", "-address", "unix://"+filepath.Join(b.dir, "one", "api.sock"), "client").Output()
	if err != nil {
		return fmt.Errorf("create join token: %w", err)
	}
	_, end, err = b.startMember(inside, "two", "-join", strings.TrimSpace(string(token)))
	if err != nil {
		return err
	}
	defer end()
	nodes := map[string]cluster.ID{}
	err = until(ctx, "two nodes are ready", func(ctx context.Context) error {
		list, _, err := first.Nodes(ctx, api.Query{})
		for _, n := range list {
			if n.Status == cluster.NodeStatusReady {
				nodes[n.Name] = n.ID
			}
		}
		if len(nodes) < 2 {
			err = errors.Join(err, errNotYet)
		}
		return err
	})
	if err != nil {
		return err
	}
	made, err := first.CreateVolume(ctx, &cluster.Volume{Name: "data", NodeID: nodes["one"]})
	if err != nil {
		return err
	}
	for i := range 4 {
		if err := writeRandomFile(filepath.Join(made.Volume.HostPath, strconv.Itoa(i)), volumeSize/4); err != nil {
			return err
		}
	}
	for _, to := range []string{"two", "one"} {
		start := time.Now()
		if _, err := first.MoveVolume(ctx, made.Volume.ID, nodes[to]); err != nil {
			return err
		}
		for {
			v, _, err := first.Volume(ctx, made.Volume.ID, api.Query{})
			if err != nil {
				return err
			}
			if v.Move == nil {
				break
			}
			wait(100 * pollInterval)
		}
		speed := volumeSize / time.Since(start).Seconds() / 1e6
		fmt.Printf("move     1 GiB to another node: %.0f MB/s, %.0f %% of the link's %.0f MB/s\n", speed, 100*speed/linkSpeed, linkSpeed)
	}
	return nil
}

// startMember starts an agent in the namespace, and returns when it has printed its API address.
func (b *bench) startMember(inside func(...string) *exec.Cmd, name string, args ...string) (*api.Client, func(), error) {
	config := filepath.Join(b.dir, name+".hcl")
	if err := os.WriteFile(config, []byte(fmt.Sprintf("name = %q\n", name)+agentConfig), 0o644); err != nil {
		return nil, nil, err
	}
	cmd := inside(append([]string{b.program, "agent", "-config", config, "-data-dir", filepath.Join(b.dir, name)}, args...)...)
	output, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, nil, err
	}
	end := func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		_ = cmd.Wait()
	}
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if _, address, ok := strings.Cut(lines.Text(), "API on unix://"); ok {
			client, err := api.New(api.Config{Address: "unix://" + address})
			return client, end, err
		}
	}
	end()
	return nil, nil, fmt.Errorf("agent %s did not log its API address", name)
}

// writeRandomFile writes and syncs an incompressible file.
func writeRandomFile(name string, size int64) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	_, err = io.CopyN(f, rand.Reader, size)
	return errors.Join(err, f.Sync(), f.Close())
}

// measureLink prints the throughput of a loopback connection in MB/s.
func measureLink() error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer listener.Close()
	const size = volumeSize / 4
	sent := make(chan error, 1)
	go func() {
		conn, err := net.Dial("tcp", listener.Addr().String())
		if err == nil {
			piece := make([]byte, 1<<20)
			for range size / len(piece) {
				if _, err = conn.Write(piece); err != nil {
					break
				}
			}
			err = errors.Join(err, conn.Close())
		}
		sent <- err
	}()
	conn, err := listener.Accept()
	if err != nil {
		return err
	}
	start := time.Now()
	n, err := io.Copy(io.Discard, conn)
	fmt.Printf("%.1f\n", float64(n)/time.Since(start).Seconds()/1e6)
	return errors.Join(err, <-sent)
}
