// This file runs the everyday commands on one application in each format.

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/cluster/cluster/e2e/fleet"
)

// The application has two replicas of web, which serve VERSION at HOST, and a worker. The version
// "broken" exits at once.
const everydayScript = `echo web VERSION started; [ VERSION != broken ] || exit 3; echo VERSION >/index.html; exec httpd -f -p 8080 -h /`

var everydayFormats = map[string]map[string]string{
	"compose": {"compose.yaml": `
services:
  web:
    image: GITHOST:5000/base:1.0
    command: [sh, -c, "` + everydayScript + `"]
    healthcheck: { test: [CMD, wget, -qO-, "http://127.0.0.1:8080/"], interval: 300ms, start_period: 1m }
    deploy: { replicas: 2, update_config: { parallelism: 2, monitor: 1s, failure_action: pause } }
    x-cluster: { host: PROJECT.example.org, port: 8080 }
  worker:
    image: GITHOST:5000/base:1.0
    command: [sh, -c, "echo worker started; exec sleep 3600"]
    deploy: { update_config: { monitor: 1s } }
`},
	"pods": {"web.yaml": `
apiVersion: apps/v1
kind: Deployment
metadata: { name: web }
spec:
  replicas: 2
  progressDeadlineSeconds: 120
  strategy: { type: Recreate }
  selector: { matchLabels: { app: web } }
  template:
    metadata: { labels: { app: web } }
    spec:
      containers:
        - name: server
          image: GITHOST:5000/base:1.0
          command: [sh, -c, "` + everydayScript + `"]
          readinessProbe: { httpGet: { port: 8080 }, periodSeconds: 1 }
      terminationGracePeriodSeconds: 1
---
apiVersion: v1
kind: Service
metadata: { name: web }
spec: { selector: { app: web }, ports: [{ port: 8080 }] }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { name: web }
spec:
  rules:
    - host: PROJECT.example.org
      http: { paths: [{ path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 8080 } } } }] }
`, "worker.yaml": `
apiVersion: apps/v1
kind: Deployment
metadata: { name: worker }
spec:
  selector: { matchLabels: { app: worker } }
  template:
    metadata: { labels: { app: worker } }
    spec:
      containers: [{ name: main, image: "GITHOST:5000/base:1.0", command: [sh, -c, "echo worker started; exec sleep 3600"] }]
      terminationGracePeriodSeconds: 1
`},
	"jobs": {"web.nomad.hcl": `
job "web" {
  group "app" {
    count = 2
    network {
      mode = "bridge"
      port "http" { to = 8080 }
    }
    service {
      name = "web"
      port = "http"
      tags = ["traefik.enable=true", "traefik.http.routers.web.rule=Host(` + "`PROJECT.example.org`" + `)"]
      check {
        type     = "http"
        path     = "/"
        interval = "1s"
        timeout  = "1s"
      }
    }
    update {
      max_parallel     = 2
      min_healthy_time = "1s"
    }
    restart {
      attempts = 0
      mode     = "fail"
    }
    task "server" {
      driver = "docker"
      config {
        image   = "GITHOST:5000/base:1.0"
        command = "sh"
        args    = ["-c", "` + everydayScript + `"]
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}`, "worker.nomad.hcl": `
job "worker" {
  update { min_healthy_time = "1s" }
  task "main" {
    driver = "docker"
    config {
      image   = "GITHOST:5000/base:1.0"
      command = "sh"
      args    = ["-c", "echo worker started; exec sleep 3600"]
    }
    resources {
      cpu    = 20
      memory = 32
    }
  }
}`},
}

// everydayStep is a command, with its exit status and what its output must match. A pattern that starts
// with ! must not match. PROJECT stands for the project's name.
type everydayStep struct {
	version   string // of the files from this step on; "" keeps it
	elsewhere bool   // the command runs outside the project's directory
	command   string
	status    int
	output    []string
}

const twoWebReplicas = `PROJECT/web-1 .* running.*\nPROJECT/web-2 .* running.*\nPROJECT/worker-1 .* running`

var everydaySteps = []everydayStep{
	{version: "one", command: "ps", status: 1, output: []string{"is not deployed.*`cluster up`"}},
	{command: "up --dry-run", output: []string{`web.* create`}},
	{command: "up", output: []string{twoWebReplicas, `\nURLs\n +PROJECT/web +https://PROJECT\.example\.org\S*\n(  PROJECT/web +http://\S+\n)*\z`}},
	{command: "ps", output: []string{twoWebReplicas, `https://PROJECT\.example\.org`}},
	{elsewhere: true, command: "ps PROJECT/worker -json", output: []string{`"ContainerName": "PROJECT/worker-1"`, `!web-1`}},
	{elsewhere: true, command: "ps", output: []string{twoWebReplicas}},
	{command: "logs", output: []string{`PROJECT/web-2 +\| web one started`, `PROJECT/worker-1 \| worker started`}},
	{elsewhere: true, command: "logs PROJECT/web-2", output: []string{`\APROJECT/web-2 \| web one started\n\z`}},
	{command: "exec web cat /index.html", output: []string{`\Aone\n\z`}},
	{elsewhere: true, command: "exec -p PROJECT web-2 cat /missing", status: 1, output: []string{`/missing`}},
	{elsewhere: true, command: "exec PROJECT sh", status: 1, output: []string{`name one of PROJECT/web, PROJECT/worker`}},
	{command: "why", output: []string{`PROJECT/web is healthy`, `PROJECT/worker is healthy`}},
	{elsewhere: true, command: "top PROJECT/web", output: []string{`PROJECT/web-2 `, `!worker`}},
	{elsewhere: true, command: "events PROJECT", output: []string{`PROJECT/web-2 on \w+ is running`, `PROJECT/worker was registered`}},
	{elsewhere: true, command: "status PROJECT", output: []string{`Health += healthy`}},
	{elsewhere: true, command: "__complete -- restart PROJECT/w", output: []string{`\APROJECT/web\nPROJECT/worker\n\z`}},

	{command: "restart web-2", output: []string{`PROJECT/web-2 restarted`, `!web-1`}},
	{elsewhere: true, command: "restart PROJECT", output: []string{`PROJECT/web-1 restarted`, `PROJECT/worker-1 restarted`, `web (healthy|ready)`}},
	{command: "stop", status: 1, output: []string{`Stop project "PROJECT"\?`}},
	{elsewhere: true, command: "stop PROJECT/worker", output: []string{`worker stopped`, `!web`}},
	{command: "why worker", output: []string{"`cluster start (-namespace=PROJECT )?PROJECT/worker`"}},
	{command: "stop -y", output: []string{`web stopped`, `!worker`}},
	{command: "ps", output: []string{`PROJECT/web-2 .* exited`, `!running`}},
	{command: "start", output: []string{`web healthy`, `worker healthy`}},
	{command: "start web", output: []string{`\APROJECT/web is already running\n\z`}},

	{version: "two", command: "up", output: []string{twoWebReplicas}},
	{command: "exec web cat /index.html", output: []string{`\Atwo\n\z`}},
	{command: "rollback", output: []string{`changes PROJECT/web\n`, twoWebReplicas}},
	{command: "exec web cat /index.html", output: []string{`\Aone\n\z`}},
	{command: "logs -since 1h -grep two web", output: []string{`PROJECT/web-1 \| web two started`, `!one`}},

	{version: "broken", command: "up", status: 2, output: []string{`PROJECT/web-\d exited with code 3`, "`cluster logs (-namespace=PROJECT )?PROJECT/web-\\d`",
		"`cluster rollback (-namespace=PROJECT )?PROJECT/web`", "!`cluster (job|alloc|compose|kube)"}},
	{elsewhere: true, command: "why PROJECT", status: 2, output: []string{`\APROJECT/worker is healthy`, `web broken started`}},
	{elsewhere: true, command: "rollback PROJECT/web", output: []string{`web healthy`}},
	{command: "exec web cat /index.html", output: []string{`\Aone\n\z`}},

	{command: "down", status: 1, output: []string{`Remove project "PROJECT"\?`}},
	{elsewhere: true, command: "down PROJECT/worker", output: []string{`worker (removed|deleted)`, `!web`}},
	{command: "ps", output: []string{`web-2`, `!worker`}},
	{elsewhere: true, command: "down PROJECT", output: []string{`web (removed|deleted)`}},
	{elsewhere: true, command: "ps PROJECT", status: 1, output: []string{`no project or job "PROJECT"`}},
	{elsewhere: true, command: "logs -since 1h PROJECT/worker", output: []string{`PROJECT/worker-1 \| worker started`, `!web`}},
}

// nomadTerms must not reach users of other formats.
var nomadTerms = regexp.MustCompile(`(?i)allocation|evaluation|\bHCL\b`)

func TestEverydayCommands(t *testing.T) {
	c := startGitCluster(t, map[string]fleet.Role{"a": fleet.Client, "c": fleet.Both})
	// With t.Parallel, the subtests would queue behind all other tests while the cluster waits.
	var subtests sync.WaitGroup
	defer subtests.Wait()
	run := func(name string, test func(*testing.T)) { subtests.Go(func() { t.Run(name, test) }) }
	for name, files := range everydayFormats {
		run(name, func(t *testing.T) {
			c.cli(t, "namespace", "apply", name) // manifests and job files have the same job IDs
			dir, elsewhere := filepath.Join(t.TempDir(), name), t.TempDir()
			for _, step := range everydaySteps {
				for file, text := range files {
					if step.version != "" {
						writeTree(t, dir, map[string]string{file: strings.NewReplacer("GITHOST", c.host.Address().String(), "PROJECT", name, "VERSION", step.version).Replace(text)})
					}
				}
				where := dir
				if step.elsewhere {
					where = elsewhere
				}
				output := c.runStep(t, where, name, step)
				if found := nomadTerms.FindString(output); found != "" && name != "jobs" {
					t.Errorf("cluster %s: the output has the word %q:\n%s", step.command, found, output)
				}
				if step.command == "start" {
					c.expectForwarded(t, name, name+"/web-2", "one\n")
				}
			}
		})
	}
	run("git", func(t *testing.T) {
		const name = "wiki"
		c.cli(t, "namespace", "apply", name)
		text := strings.NewReplacer("PROJECT", name, "VERSION", "one").Replace(everydayFormats["compose"]["compose.yaml"])
		c.host.newRepository(t, name).push(t, "first", map[string]string{"deploy/compose.yaml": text})
		dir, up := t.TempDir(), "up git@"+c.host.Address().String()+":wiki.git#main:deploy"
		output := c.runStep(t, dir, name, everydayStep{command: up, output: []string{`Added project "wiki"`, `Add this deploy key`}})
		writeTree(t, c.host.Dir, map[string]string{"authorized_keys": regexp.MustCompile(`ssh-\S+ \S+`).FindString(output) + "\n"})
		for _, step := range []everydayStep{
			{command: up, output: []string{twoWebReplicas, `\nURLs\n +wiki/web +https://wiki\.example\.org\n\z`}},
			{command: up + " --dry-run", output: []string{`No service or volume would change`}},
			{command: "stop wiki", output: []string{`web stopped`}},
			{command: "start wiki", output: []string{`web healthy`}},
			{command: "down wiki", output: []string{`web removed`}},
			{command: "project list", output: []string{`No projects`}},
		} {
			c.runStep(t, dir, name, step)
		}
	})
}

// command returns a command of the node c, for the project's namespace.
func (c *gitCluster) command(ctx context.Context, dir, project, line string) *exec.Cmd {
	command := c.Named("c").Program(ctx, strings.Fields(strings.ReplaceAll(line, "PROJECT", project))...)
	command.Dir, command.Env = dir, append(command.Environ(), "CLUSTER_NAMESPACE="+project, "PWD="+dir)
	return command
}

// runStep ends the test if a step fails, because the next ones build on it.
func (c *gitCluster) runStep(t *testing.T, dir, project string, step everydayStep) (output string) {
	t.Helper()
	stdout, stderr, err := c.Named("c").Run(t.Context(), c.command(t.Context(), dir, project, step.command))
	output, status := stderr+stdout, 0
	if exit, exited := errors.AsType[*exec.ExitError](err); exited {
		status = exit.ExitCode()
	} else if err != nil {
		t.Fatalf("cluster %s: %v\n%s", step.command, err, output)
	}
	if t.Logf("$ cluster %s\n%s", step.command, output); status != step.status {
		t.Fatalf("status = %d, want %d", status, step.status)
	}
	for _, pattern := range step.output {
		expression, forbidden := strings.CutPrefix(strings.ReplaceAll(pattern, "PROJECT", project), "!")
		if regexp.MustCompile(expression).MatchString(output) == forbidden {
			t.Errorf("the output does not satisfy %s", pattern)
		}
	}
	return output
}

// expectForwarded fetches a page through `cluster port-forward`.
func (c *gitCluster) expectForwarded(t *testing.T, project, name, want string) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	command := c.command(ctx, t.TempDir(), project, "port-forward -json -listen 127.0.0.1 "+name+" :8080")
	stdout, err := command.StdoutPipe()
	mustSucceed(t, err)
	mustSucceed(t, command.Start())
	defer func() { stop(); _ = command.Wait() }() // it is killed
	var ports []struct{ Local string }
	mustSucceed(t, json.NewDecoder(stdout).Decode(&ports))
	if got, err := c.Named("c").Get(ctx, fmt.Sprintf("http://%s/", ports[0].Local)); err != nil || got != want {
		t.Errorf("port-forward %s: got %q, %v; want %q", name, got, err, want)
	}
}
