// This file defines the applications: their files and commands, and what must run for them.

package soak

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// release is the content of an application's files.
type release struct {
	version  int // of the front end; new in each release
	secret   int // a value in .env, a Secret or a variable
	build    int // a file in the built image
	replicas int // of the front end
	backend  int // the version of the service with the volume
	job      int // the version of the Kubernetes Job
}

// service is what a user expects of a service.
type service struct {
	identity string // what it responds with: its name, and the values of its release
	replicas int
	calls    string // the DNS name of a service that it must reach, or ""
}

func (s service) name() string { return strings.Fields(s.identity)[0] }

type appState int

const (
	absent appState = iota
	running
	stopped
)

// app is an application, and the model of its state. During a round, only its own lane uses it.
type app struct {
	name     string
	services func(release) []service
	deploy   func(s *step, r release) error
	// revision returns the number with which rollBack restores what is deployed now. It is nil if
	// the application has no rollback.
	revision func(context.Context, *api.Client) (int, error)
	rollBack func(s *step, revision int, r release) error
	// These are command lines. stop and start are empty if the application has no such command.
	stop, start  string
	staysStopped bool                // start works after any time
	remove       func(s *step) error // keeps the volumes
	purge        []string            // removes the rest, after remove

	state   appState
	release release
	// pending is the action that makes the state true, if it has failed or was interrupted.
	pending func(*step) error
	// history has the latest deployments, the current one last. Other changes clear it, because the
	// cluster keeps only a few versions of a job.
	history []deployment
}

type deployment struct {
	revision int
	release  release
}

func newApps() []*app { return []*app{composeApp(), kubeApp(), jobFileApp(), gitApp()} }

// attempt runs an action that can be repeated, and leaves it pending unless it succeeds.
func (a *app) attempt(s *step, action func(*step) error) error {
	a.pending = action
	if err := action(s); err != nil {
		a.history = nil
		return err
	}
	a.pending = nil
	return nil
}

// change makes the next release the expected one.
func (a *app) change(s *step) {
	r := &a.release
	r.version = s.rng.IntN(1e9)
	for _, value := range []*int{&r.secret, &r.build, &r.replicas, &r.backend} {
		if *value == 0 || s.rng.IntN(3) == 0 {
			*value = 1 + s.rng.IntN(3)
		}
	}
	if a.state == absent || s.rng.IntN(4) == 0 {
		r.job++
	}
	a.state = running
}

// deployNew deploys a new release.
func (a *app) deployNew(s *step) error {
	a.change(s)
	return a.attempt(s, a.deployCurrent)
}

func (a *app) deployCurrent(s *step) error {
	if err := a.deploy(s, a.release); err != nil || a.revision == nil {
		return err
	}
	revision, err := a.revision(s.t.Context(), s.api())
	if err != nil {
		return fmt.Errorf("read the revision of %s: %w", a.name, err)
	}
	a.history = append(a.history[max(0, len(a.history)-1):], deployment{revision, a.release})
	return nil
}

// enter runs a command line that leads to a state.
func (a *app) enter(s *step, state appState, line string) error {
	a.state, a.history = state, nil
	return a.attempt(s, func(s *step) error { return s.run("%s", line) })
}

func (a *app) removeServices(s *step) error {
	a.state, a.history = absent, nil
	return a.attempt(s, a.remove)
}

// render replaces the placeholders of a file.
func (s *step) render(text string, r release) string {
	return strings.NewReplacer("<version>", fmt.Sprint(r.version), "<secret>", fmt.Sprint(r.secret), "<build>", fmt.Sprint(r.build),
		"<replicas>", fmt.Sprint(r.replicas), "<backend>", fmt.Sprint(r.backend), "<job>", fmt.Sprint(r.job),
		"<report>", s.visitor.url+"/report").Replace(text)
}

// checkOut writes the files of a release into a directory.
func (s *step) checkOut(dir string, r release, files map[string]string) error {
	rendered := map[string]string{}
	for name, text := range files {
		rendered[name] = s.render(text, r)
	}
	return s.writeFiles(dir, rendered)
}

// builtIdentity returns the identity of a service with the image of builtDockerfile.
func builtIdentity(name string, r release) string {
	return fmt.Sprintf("%s v%d s%d b%d", name, r.version, r.secret, r.build)
}

const builtDockerfile = "FROM " + baseImage + "\nRUN [\"/workload\", \"write\", \"/built\", \"b<build>\"]\n"

func projectRevision(name string) func(context.Context, *api.Client) (int, error) {
	return func(ctx context.Context, client *api.Client) (int, error) {
		revisions, _, err := client.ProjectRevisions(ctx, name, api.Query{})
		if err != nil {
			return 0, err
		}
		if len(revisions) == 0 {
			return 0, fmt.Errorf("project %s has no revisions", name)
		}
		return revisions[0].Number, nil
	}
}

func projectRollBack(name string) func(*step, int, release) error {
	return func(s *step, revision int, _ release) error {
		return s.run("project rollback -yes %s %d", name, revision)
	}
}

const composeDefaults = `x-service: &service
  restart: always
  healthcheck: {test: [CMD, /workload, get, "http://127.0.0.1:8080/"], start_period: 2m, start_interval: 500ms}
`

var composeFiles = map[string]string{
	".env":           "SECRET=s<secret>\n",
	"web/Dockerfile": builtDockerfile,
	"compose.yaml": composeDefaults + `name: shop
services:
  web:
    <<: *service
    build: web
    command: [/workload, serve, web]
    environment: {VERSION: v<version>, SECRET: "${SECRET}"}
    depends_on: {db: {condition: service_healthy}}
    deploy: {replicas: <replicas>, update_config: {parallelism: 2}}
    x-cluster: {host: web.test, port: 8080}
  db:
    <<: *service
    image: ` + baseImage + `
    command: [/workload, serve, db]
    environment: {VERSION: v<backend>}
    volumes: ["data:/data"]
    x-cluster: {host: db.test, port: 8080}
volumes:
  data:
`}

const compose = "compose -f shop/compose.yaml "

// composeApp is a Compose project with a build, a value in .env and a volume.
func composeApp() *app {
	return &app{
		name: "shop",
		services: func(r release) []service {
			return []service{{builtIdentity("web", r), r.replicas, "db"}, {fmt.Sprintf("db v%d", r.backend), 1, ""}}
		},
		deploy: func(s *step, r release) error {
			if err := s.checkOut("shop", r, composeFiles); err != nil {
				return err
			}
			return s.run(compose + "up --build -y")
		},
		revision: projectRevision("shop"), rollBack: projectRollBack("shop"),
		stop: compose + "stop", start: compose + "start -y", staysStopped: true,
		remove: func(s *step) error { return s.run(compose + "down -y") },
		purge:  []string{compose + "down -v -y"},
	}
}

// kubeRoute returns the Service and the Ingress of the pods with a label.
func kubeRoute(name string) string {
	return strings.ReplaceAll(`---
{apiVersion: v1, kind: Service, metadata: {name: NAME}, spec: {selector: {app: NAME}, ports: [{port: 8080}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: NAME}
spec:
  rules:
    - host: NAME.test
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: NAME, port: {number: 8080}}}}]}
`, "NAME", name)
}

var kubeFiles = map[string]string{"all.yaml": `
{apiVersion: v1, kind: ConfigMap, metadata: {name: api}, data: {VERSION: v<version>}}
---
{apiVersion: v1, kind: Secret, metadata: {name: api}, stringData: {SECRET: s<secret>}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: api}
spec:
  replicas: <replicas>
  minReadySeconds: 2
  strategy: {rollingUpdate: {maxSurge: 2}}
  selector: {matchLabels: {app: api}}
  template:
    metadata: {labels: {app: api}}
    spec:
      containers:
        - name: api
          image: ` + baseImage + `
          command: [/workload, serve, api]
          envFrom: [{configMapRef: {name: api}}, {secretRef: {name: api}}]
          readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1, timeoutSeconds: 5}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: store}
spec:
  serviceName: store
  selector: {matchLabels: {app: store}}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}]
  template:
    metadata: {labels: {app: store}}
    spec:
      containers:
        - name: store
          image: ` + baseImage + `
          command: [/workload, serve, store]
          env: [{name: VERSION, value: v<backend>}]
          volumeMounts: [{name: data, mountPath: /data}]
          readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1, timeoutSeconds: 5}
---
apiVersion: batch/v1
kind: Job
metadata: {name: seed}
spec:
  template:
    spec:
      restartPolicy: Never
      containers: [{name: seed, image: "` + baseImage + `", command: [/workload, report, "<report>", seed-<job>]}]
` + kubeRoute("api") + kubeRoute("store")}

// kubeApp has a Deployment with a ConfigMap and a Secret, a StatefulSet with a claim, and a Job.
func kubeApp() *app {
	return &app{
		name: "pods",
		services: func(r release) []service {
			return []service{{fmt.Sprintf("api v%d s%d", r.version, r.secret), r.replicas, "store.default.svc.cluster.local"},
				{fmt.Sprintf("store v%d", r.backend), 1, ""}}
		},
		deploy: func(s *step, r release) error {
			if err := s.checkOut("pods", r, kubeFiles); err != nil {
				return err
			}
			return s.run("kube apply -p pods --prune -y -f pods")
		},
		remove: func(s *step) error { return s.run("kube delete -y --ignore-not-found -f pods") },
		purge:  []string{"kube delete -y --ignore-not-found --volumes -f pods"},
	}
}

var jobFiles = map[string]string{"image/Dockerfile": builtDockerfile, "site.hcl": `job "site" {
  group "site" {
    count = <replicas>
    update {
      max_parallel     = 2
      min_healthy_time = "1s"
    }
    migrate { min_healthy_time = "1s" }
    network {
      mode = "bridge"
      port "http" { to = 8080 }
    }
    service {
      name     = "site"
      provider = "nomad"
      port     = "http"
      tags     = ["ingress.host=site.test"]
      check {
        type     = "http"
        path     = "/"
        interval = "1s"
        timeout  = "5s"
      }
    }
    task "site" {
      driver = "docker"
      config {
        image = "site:<build>"
        args  = ["/workload", "serve", "site"]
      }
      env { VERSION = "v<version>" }
      template {
        destination = "secrets/site.env"
        env         = true
        data        = "{{ with nomadVar \"nomad/jobs/site\" }}SECRET={{ .secret }}{{ end }}"
      }
    }
  }
}
`}

func putSiteSecret(s *step, r release) error {
	return s.run("var put -force nomad/jobs/site secret=s%d", r.secret)
}

// jobFileApp is a job with a built image, and a template that reads a variable.
func jobFileApp() *app {
	return &app{
		name:     "site",
		services: func(r release) []service { return []service{{builtIdentity("site", r), r.replicas, ""}} },
		deploy: func(s *step, r release) error {
			return inOrder(
				func() error { return s.checkOut("site", r, jobFiles) },
				func() error { return s.run("image build -t site:%d site/image", r.build) },
				func() error { return putSiteSecret(s, r) },
				func() error { return s.run("job run site/site.hcl") })
		},
		revision: func(ctx context.Context, client *api.Client) (int, error) {
			job, _, err := client.Job(ctx, "site", api.Query{})
			if err != nil {
				return 0, err
			}
			return int(job.Version), nil
		},
		rollBack: func(s *step, version int, r release) error {
			return inOrder(
				func() error { return putSiteSecret(s, r) }, // a job's versions do not include its variable
				func() error { return s.run("job revert site %d", version) })
		},
		stop: "job stop site", start: "job start site",
		remove: func(s *step) error {
			if _, _, err := s.api().Job(s.t.Context(), "site", api.Query{}); cluster.CodeOf(err) == cluster.CodeNotFound {
				return nil
			}
			return s.run("job stop -purge site")
		},
		purge: []string{"var purge nomad/jobs/site"},
	}
}

var gitFiles = map[string]string{
	".env":       "SECRET=s<secret>\n",
	"Dockerfile": builtDockerfile,
	"compose.yaml": composeDefaults + `services:
  blog:
    <<: *service
    build: .
    command: [/workload, serve, blog]
    environment: {VERSION: v<version>, SECRET: "${SECRET}"}
    deploy: {replicas: <replicas>, update_config: {parallelism: 2}}
    x-cluster: {host: blog.test, port: 8080}
`,
	".dockerignore": "*\n",
}

// gitApp is a Compose project with a build, which the cluster deploys from a repository.
func gitApp() *app {
	exists := func(s *step) bool {
		_, _, err := s.api().Project(s.t.Context(), "news", api.Query{})
		return cluster.CodeOf(err) != cluster.CodeNotFound
	}
	return &app{
		name:     "news",
		services: func(r release) []service { return []service{{builtIdentity("blog", r), r.replicas, ""}} },
		deploy: func(s *step, r release) error {
			return inOrder(
				func() error { return s.checkOut("visitor/news", r, gitFiles) },
				func() error { return s.visitor.commit(filepath.Join(s.visitor.Dir, "news")) },
				func() error {
					if !exists(s) {
						return s.run("project add -yes news %s/news/.git", s.visitor.url)
					}
					return s.run("project sync -yes news")
				})
		},
		revision: projectRevision("news"), rollBack: projectRollBack("news"),
		stop: "project stop news", start: "project start news", staysStopped: true,
		remove: func(s *step) error {
			if !exists(s) {
				return nil
			}
			return s.run("project remove -down -yes news")
		},
	}
}

// inOrder stops at the first action that fails.
func inOrder(actions ...func() error) error {
	for _, action := range actions {
		if err := action(); err != nil {
			return err
		}
	}
	return nil
}

// ignoring drops the error of a command that says it has nothing to do.
func ignoring(message string, err error) error {
	if err != nil && strings.Contains(err.Error(), message) {
		return nil
	}
	return err
}

const cronJob = `job "NAME" {
  type = "batch"
  periodic {
    crons            = ["SCHEDULE"]
    prohibit_overlap = true
  }
  task "report" {
    driver = "docker"
    config {
      image = "` + baseImage + `"
      args  = ["/workload", "report", "<report>", "${NOMAD_JOB_ID}"]
    }
  }
}
`

// cronJobs are the names of the periodic jobs, which stay registered for the whole run.
var cronJobs = []string{"frequent", "yearly"}

func (s *soak) registerCronJobs() error {
	s.registered = s.now()
	schedules := []string{"*/20 * * * * * *", fmt.Sprintf("0 3 1 %d *", s.registered.AddDate(0, 6, 0).Month())}
	lane := s.newStep()
	for i, name := range cronJobs {
		text := strings.NewReplacer("NAME", name, "SCHEDULE", schedules[i]).Replace(lane.render(cronJob, release{}))
		if err := os.WriteFile(filepath.Join(s.dir, name+".hcl"), []byte(text), 0o644); err != nil {
			return err
		}
		if err := lane.run("job run %s.hcl", name); err != nil {
			return err
		}
	}
	return nil
}
