// This file compares cluster with Docker Compose on one host, and with Docker Swarm on three.

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

const registryAddress = gatewayIP + ":5000"

// orchestrator is a program that runs Compose files.
type orchestrator struct {
	name  string
	hosts int
	// start starts the hosts, and joins them into a cluster of servers that all run containers.
	start func(ctx context.Context, hosts []*host) error
	// deploy returns the command line that deploys a file, and the environment for that.
	deploy func(h *host, project, file string) (env, args []string)
}

// compareWithDocker deploys the same project with each program in turn, on new hosts and with default settings. It
// needs root, and dockerd, docker and docker-compose in PATH.
func (b *bench) compareWithDocker(ctx context.Context) error {
	if err := createLAN(ctx); err != nil {
		return err
	}
	images, err := imageHandler()
	if err != nil {
		return err
	}
	registry, err := net.Listen("tcp", registryAddress)
	if err != nil {
		return err
	}
	var serving sync.WaitGroup
	defer serving.Wait()
	defer registry.Close()
	serving.Go(func() { http.Serve(registry, images) })
	clusterUp := func(h *host, project, file string) (env, args []string) {
		return clusterEnv(h), []string{b.program, "compose", "-p", project, "-f", file, "up", "-d"}
	}
	all := []orchestrator{
		{"cluster on one host", 1, b.startClusterHosts, clusterUp},
		{"Docker Compose", 1, startDockerHosts, func(_ *host, project, file string) (env, args []string) {
			return nil, []string{"docker-compose", "-p", project, "-f", file, "up", "-d"}
		}},
		{"cluster on three hosts", 3, b.startClusterHosts, clusterUp},
		{"Docker Swarm", 3, startSwarmHosts, func(_ *host, project, file string) (env, args []string) {
			return nil, []string{"docker", "stack", "deploy", "--resolve-image", "never", "-c", file, project}
		}},
	}
	results := make([]samples, len(all))
	for round := range b.rounds {
		for i, o := range all {
			measurements, err := b.measureOrchestrator(ctx, o, filepath.Join(b.dir, fmt.Sprint(round, "-", i)))
			if err != nil {
				return fmt.Errorf("%s: %w", o.name, err)
			}
			results[i] = append(results[i], measurements)
		}
	}
	for i, o := range all {
		fmt.Printf("docker: %s\n", o.name)
		for k, m := range results[i][0] {
			fmt.Printf("  %s: %s\n", m.name, formatValues(results[i].sorted(k), m.unit))
		}
	}
	return nil
}

func clusterEnv(h *host) []string {
	return []string{"CLUSTER_ADDR=unix://" + filepath.Join(h.dir, "api.sock"), "HOME=" + h.dir}
}

// runUntilDone repeats a command until a daemon that is starting answers it.
func (h *host) runUntilDone(ctx context.Context, env []string, args ...string) (out string, err error) {
	err = until(ctx, args[0]+" succeeds", func(ctx context.Context) (err error) {
		if out, err = h.run(ctx, env, args...); err != nil {
			wait(100 * time.Millisecond)
		}
		return err
	})
	return out, err
}

func (b *bench) startClusterHosts(ctx context.Context, hosts []*host) error {
	config := filepath.Join(b.dir, "hosts.hcl")
	err := os.WriteFile(config, fmt.Appendf(nil, "plugin \"docker\" {\n  config {\n    engine = \"built-in\"\n    insecure_registries = [%q]\n  }\n}\n", registryAddress), 0o644)
	join := []string{"-bootstrap"}
	for _, h := range hosts {
		if err == nil {
			err = h.start(ctx, append([]string{b.program, "agent", "-config", config, "-data-dir", h.dir, "-advertise", h.ip}, join...)...)
		}
		if err == nil {
			join = []string{"-join", ""}
			join[1], err = h.runUntilDone(ctx, clusterEnv(h), b.program, "join-token", "server")
		}
	}
	return err
}

func startDockerHosts(ctx context.Context, hosts []*host) error {
	for _, h := range hosts {
		if err := h.start(ctx, "dockerd", "--data-root", h.dir, "--insecure-registry", registryAddress); err != nil {
			return err
		}
		if _, err := h.runUntilDone(ctx, nil, "docker", "version"); err != nil {
			return err
		}
	}
	return nil
}

func startSwarmHosts(ctx context.Context, hosts []*host) error {
	if err := startDockerHosts(ctx, hosts); err != nil {
		return err
	}
	if _, err := hosts[0].run(ctx, nil, "docker", "swarm", "init", "--advertise-addr", hosts[0].ip, "--default-addr-pool", "10.200.0.0/16"); err != nil {
		return err
	}
	token, err := hosts[0].run(ctx, nil, "docker", "swarm", "join-token", "-q", "manager")
	for _, h := range hosts[1:] {
		if err == nil {
			_, err = h.run(ctx, nil, "docker", "swarm", "join", "--token", token, "--advertise-addr", h.ip, hosts[0].ip)
		}
	}
	return err
}

// composeService returns a service whose containers report the label. It has no virtual IP, for which Swarm would
// need IPVS in the kernel.
func composeService(name, label, deploy string) string {
	return fmt.Sprintf("  %s:\n    image: %s/bench:1\n    command: [/bench, beacon, %s]\n    restart: always\n    deploy: {endpoint_mode: dnsrr, %s}\n", name, registryAddress, label, deploy)
}

// The project has a service of webReplicas, and otherServices of one container.
const webReplicas, otherServices = 3, 9

func composeServices(version int) string {
	services := composeService("web", fmt.Sprint("app-web-", version), fmt.Sprintf("replicas: %d, update_config: {parallelism: 1, order: start-first, delay: 1s, monitor: 1s}", webReplicas))
	for i := range otherServices {
		services += composeService(fmt.Sprint("service", i), "app-other", "replicas: 1")
	}
	return services
}

func (b *bench) measureOrchestrator(ctx context.Context, o orchestrator, dir string) (measurements []measurement, err error) {
	containers, err := listenForBeacons()
	if err != nil {
		return nil, err
	}
	defer containers.close()
	var hosts []*host
	for i := range o.hosts {
		hosts = append(hosts, newHost(dir, i))
		defer hosts[i].powerOff()
	}
	if err := o.start(ctx, hosts); err != nil {
		return nil, err
	}
	// deploy returns the time from the start of the command until the last container with the label has started.
	deploy := func(project, services, label string, count int) (time.Duration, error) {
		file := filepath.Join(dir, project+".yaml")
		if err := os.WriteFile(file, []byte("version: \"3.8\"\nservices:\n"+services), 0o644); err != nil {
			return 0, err
		}
		env, args := o.deploy(hosts[0], project, file)
		start := time.Now()
		if _, err := hosts[0].run(ctx, env, args...); err != nil {
			return 0, err
		}
		last, err := containers.await(label, count)
		return last.Sub(start), err
	}
	if _, err := deploy("pull", composeService("pull", "pull", "mode: global"), "pull", len(hosts)); err != nil {
		return nil, err
	}
	up, err := deploy("app", composeServices(1), "app", webReplicas+otherServices)
	if err != nil {
		return nil, err
	}
	wait(b.settle)
	update, err := deploy("app", composeServices(2), "app-web-2", webReplicas)
	if err != nil {
		return nil, err
	}
	if _, err := containers.await("app-web-1", 0); err != nil {
		return nil, err
	}
	wait(b.idle)
	var memory int64
	for _, h := range hosts {
		its, itsErr := h.memory()
		memory, err = memory+its, errors.Join(err, itsErr)
	}
	measurements = []measurement{milliseconds("up of ten services", up), milliseconds("update of three replicas", update), {"idle memory of all hosts", "MB", megabytes(memory)}}
	if len(hosts) == 1 || err != nil {
		return measurements, err
	}
	failover, err := measureHostLoss(containers, hosts[1:])
	return append(measurements, milliseconds("power loss of a follower to its containers running elsewhere", failover)), err
}

func measureHostLoss(containers *beacons, followers []*host) (time.Duration, error) {
	running := containers.running("app")
	i := slices.IndexFunc(followers, func(h *host) bool {
		return slices.ContainsFunc(running, func(c beacon) bool { return c.hostIP == h.ip })
	})
	if i < 0 {
		return 0, errors.New("no follower runs a container")
	}
	start := time.Now()
	followers[i].powerOff()
	wait(beaconTimeout)
	last, err := containers.await("app", len(running))
	return last.Sub(start), err
}
