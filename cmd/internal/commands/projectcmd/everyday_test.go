package projectcmd

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/server/api"
)

// echoSpec returns a command that prints its name, the flags that were given, and its arguments.
func echoSpec(name string, flags ...cli.Flag) cli.Spec {
	return cli.Spec{Name: name, MaxArgs: -1, Flags: flags, RunWithClient: func(c *cli.Context, _ *api.Client) error {
		given := c.GivenFlags(append(slices.Clone(flags), &cli.StringFlag{Name: "namespace"})...)
		c.Out.Line("ran %s", strings.Join(slices.Concat([]string{name}, given, c.Args().Slice()), " "))
		return nil
	}}
}

// flagsNamed returns boolean flags, and repeatable ones for the names that end with =.
func flagsNamed(names string) (flags []cli.Flag) {
	for name := range strings.FieldsSeq(names) {
		if name, takesValue := strings.CutSuffix(name, "="); takesValue {
			flags = append(flags, &cli.StringSliceFlag{Name: name})
		} else {
			flags = append(flags, &cli.BoolFlag{Name: name})
		}
	}
	return flags
}

// newEverydaySession has the everyday commands. Those that they hand over to only print their command lines.
func newEverydaySession(t *testing.T) *clitest.Session {
	s := clitest.NewSession(t)
	s.Tree = func(app *cli.App, _ []string) []*cli.Command {
		echo := func(name, flags string) *cli.Command { return app.NewCommand(echoSpec(name, flagsNamed(flags)...)) }
		others := Others{Stop: echoSpec("stop", flagsNamed("yes purge")...), Logs: echoSpec("logs", flagsNamed("f job=")...), Exec: echoSpec("exec", flagsNamed("job")...),
			ComposeUp: echo("up", "file= project-name= project-directory= dry-run detach remove-orphans yes build profile= node="),
			KubeApply: echo("apply", "filename= kustomize= chart= project= dry-run wait prune yes set= node=")}
		return append(Everyday(app, others), cli.ParentCommand("compose", "", others.ComposeUp), cli.ParentCommand("kube", "", others.KubeApply),
			cli.ParentCommand("project", "", echo("add", "ref= path= prune detach yes"), echo("update", "ref= path= prune detach yes"), echo("sync", "detach yes"), echo("diff", "")))
	}
	return s
}

func TestUpHandsFilesToTheirFrontEnd(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "shop")
	for name, text := range map[string]string{"compose.yaml": "services: {}", "prod.yaml": "services: {}", "k8s/web.yaml": "apiVersion: v1\nkind: Pod",
		"chart/Chart.yaml": "", "prod/kustomization.yaml": "", "jobs/web.nomad": ""} {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(dir)
	s := newEverydaySession(t)
	s.Fake.Handlers[api.ProjectRead] = func(name string, _ url.Values, _ []byte) (any, error) {
		if name != "blog" {
			return nil, cluster.Errorf(cluster.CodeNotFound, "not found")
		}
		return api.Project{Settings: &api.ProjectSettings{Git: &api.GitSource{URL: "https://git.example.org/blog.git", Ref: "main"}}}, nil
	}
	for args, want := range map[string]string{
		"":                                  "ran up",
		"-d -p staging -namespace team":     "ran up -project-name=staging -detach=true -namespace=team",
		"-f compose.yaml prod.yaml --build": "ran up -file=compose.yaml -file=prod.yaml -build=true",
		"../shop --profile a --profile b,c": "ran up -project-directory=../shop -profile=a -profile=b,c",
		"k8s -d --remove-orphans --node n1": "ran apply -filename=k8s -wait=false -prune=true -node=n1",
		"chart --set a=1 --dry-run":         "ran apply -chart=chart -project=chart -dry-run=true -set=a=1",
		"prod -p shop":                      "ran apply -kustomize=prod -project=shop",

		"git@example.org:acme/Wiki.git":                  "ran add wiki git@example.org:acme/Wiki.git",
		"-p a --prune https://example.org/b.git#v1:k8s/": "ran add -ref=v1 -path=k8s -prune=true a https://example.org/b.git",
		"https://me@git.example.org/blog.git -y":         "ran sync -yes=true blog",
		"https://git.example.org/blog.git#main":          "ran sync blog",
		"https://git.example.org/blog.git#v2":            "ran update -ref=v2 -path= blog",
		"https://git.example.org/blog.git --dry-run":     "ran diff blog",

		"https://other.example.org/blog.git":            `Error: project "blog" is deployed from another repository`,
		"https://git.example.org/blog.git#v2 --dry-run": "Error: --dry-run needs the repository's settings",
		"https://git.example.org/blog.git compose.yaml": "Error: deploy a repository: its URL cannot be combined",
		"k8s --build":    "Error: read flag --build: it does not apply to manifests",
		"--set a=1":      "Error: read flag --set: it does not apply to Compose files",
		"jobs --node n1": "Error: read flag --node: it does not apply to job files",
		"web":            "Error: find files to deploy: web does not exist",
		"-p=":            "Error: read flag -p: the name is empty",
	} {
		if got, status := s.Run(strings.Fields("up " + args)...); status == 0 && got != want+"\n" || !strings.HasPrefix(got, want) {
			t.Errorf("up %s: got %q, want %q", args, got, want)
		}
	}
}

func TestWhatReleasesResolveTakesPrecedence(t *testing.T) {
	t.Chdir(t.TempDir())
	s := newEverydaySession(t)
	shop := clitest.ComposeJob("shop", "web")
	s.Fake.ServeJobs(shop, clitest.ComposeJob("shop", "db"), clitest.ComposeJob("blog", "web"), clitest.ComposeJob("db", "main"), clitest.PlainJob("example", "cache", "redis"))
	id, _ := cluster.ParseID("db000000-0000-0000-0000-000000000001")
	s.Fake.Handlers[api.AllocsList] = func(string, url.Values, []byte) (any, error) {
		return []api.AllocListStub{api.StubOf(&cluster.Allocation{ID: id, Job: shop, TaskGroup: "web"})}, nil
	}
	s.Fake.Handlers[api.JobAllocsList] = func(string, url.Values, []byte) (any, error) { return []api.AllocListStub{}, nil }
	s.Fake.Handlers[api.JobDeregister] = func(id string, _ url.Values, _ []byte) (any, error) {
		return nil, cluster.Errorf(cluster.CodeRejected, "deregistered %s", id)
	}
	for args, want := range map[string]string{
		"stop example":         "ran stop example",
		"stop shop-web":        "ran stop shop-web",
		"stop -y exa":          "ran stop -yes=true exa",
		"stop -purge blog":     "ran stop -purge=true blog",
		"stop blog":            "deregistered blog-web", // the only job with that prefix is the whole project
		"stop shop":            "deregistered shop-",
		"stop shop/db":         "deregistered shop-db",
		"stop shop/db missing": `no project or job "missing"`,
		"stop sh":              "the prefix has 2 matches",
		"stop -purge shop":     "`cluster down shop` removes services",
		"stop shop/web-1":      "applies to all containers of a service",
		"exec db000000 sh":     "ran exec db000000 sh",
		"exec db sh":           "for the service or project of that name, use -p db\nran exec db sh",
		"exec -p db main sh":   "db/main has no running container",
		"exec -job shop sh":    "ran exec -job=true shop sh",
		"logs db0":             "ran logs db0",
		"logs -job example":    "ran logs -job=example",
		"logs shop/gone":       "`-since 24h` searches the logs of removed services",
	} {
		if got, _ := s.Run(strings.Fields(args)...); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q in it", args, got, want)
		}
	}
}

func TestStopBesideAProject(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "blog")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "compose.yaml"), []byte("services: {web: {image: a}}"), 0o644); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	s := newEverydaySession(t)
	s.Fake.ServeJobs(clitest.ComposeJob("blog", "web"), clitest.ComposeJob("blog", "api"), clitest.ComposeJob("webmail", "ui"), clitest.PlainJob("api", "api", "main"))
	s.Fake.Handlers[api.JobDeregister] = func(id string, _ url.Values, _ []byte) (any, error) {
		return nil, cluster.Errorf(cluster.CodeRejected, "deregistered %s", id)
	}
	for args, want := range map[string]string{
		"stop web":    "deregistered blog-web",
		"stop -y web": "use blog/web\nran stop -yes=true web",
		"stop api":    "use blog/api\nran stop api",
	} {
		if got, _ := s.Run(strings.Fields(args)...); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q in it", args, got, want)
		}
	}
}

func TestProjectOfAnotherDirectoryNeedsConfirmation(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "shop")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "compose.yaml"), []byte("services: {web: {image: a}}"), 0o644); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	s := newEverydaySession(t)
	s.Fake.ServeJobs(clitest.ComposeJob("shop", "web"))
	s.Fake.Handlers[api.ProjectRead] = func(string, url.Values, []byte) (any, error) {
		return api.Project{ProjectSummary: api.ProjectSummary{Source: api.SourceCLI, Location: "/srv/shop"}}, nil
	}
	for _, args := range []string{"restart", "start", "stop", "rollback", "down", "restart web", "down web"} {
		if got, status := s.Run(strings.Fields(args)...); status != 1 || !strings.Contains(got, "deployed from another directory, /srv/shop?") {
			t.Errorf("%s: status %d, and no question:\n%s", args, status, got)
		}
	}
}

func TestManifestsAndComposeFilesOfOneNameAreNotChangedTogether(t *testing.T) {
	t.Chdir(t.TempDir())
	s, workload := newEverydaySession(t), clitest.PlainJob("api", "api", "main")
	workload.Meta = map[string]string{cluster.MetaComposeProject: "kube.shop", cluster.MetaKubeObject: "deployment/api"}
	s.Fake.ServeJobs(workload, clitest.ComposeJob("shop", "web"))
	for _, args := range []string{"down -v -y shop", "stop -p shop", "start shop", "restart shop"} {
		if got, status := s.Run(strings.Fields(args)...); status != 1 || !strings.Contains(got, "has both manifests and other files") {
			t.Errorf("%s: status %d, and no refusal:\n%s", args, status, got)
		}
	}
}

func TestPreviousVersionIgnoresAutoscaling(t *testing.T) {
	version := func(number uint64, image string, count int) *cluster.Job {
		return &cluster.Job{Version: number, Meta: map[string]string{"image": image},
			TaskGroups: []cluster.TaskGroup{{Name: "web", Count: count, Scaling: &cluster.ScalingPolicy{Enabled: true, Max: new(int64(5)), Policy: map[string]any{"check": []any{map[string]any{"cpu": []any{map[string]any{
				"source": "nomad-apm", "query": "avg_cpu", "strategy": []any{map[string]any{"target-value": []any{map[string]any{"target": 70}}}}}}}}}}}}}
	}
	if got := previousVersion([]*cluster.Job{version(2, "b", 3), version(1, "b", 1), version(0, "a", 1)}, nil); got == nil || got.Version != 0 {
		t.Errorf("previous version = %+v, want 0", got)
	}
}

func TestPreviousVersion(t *testing.T) {
	// Each letter is a version's specification, oldest first. A capital one is stopped, and ! follows a failed one.
	for history, want := range map[string]string{"ab": "0", "a": "none", "aAa": "none", "abBb": "0", "aB": "0", "ab!c": "0", "abc!b": "0", "a!b": "none"} {
		var versions []*cluster.Job
		failed := map[uint64]bool{}
		for _, letter := range strings.Split(history, "") {
			if letter == "!" {
				failed[versions[0].Version] = true
				continue
			}
			spec := strings.ToLower(letter)
			versions = slices.Insert(versions, 0, &cluster.Job{Version: uint64(len(versions)), Stop: spec != letter, Meta: map[string]string{"spec": spec}})
		}
		got := "none"
		if previous := previousVersion(versions, failed); previous != nil {
			got = fmt.Sprint(previous.Version)
		}
		if got != want {
			t.Errorf("%s: previous version = %s, want %s", history, got, want)
		}
	}
}

// serveReplicas gives the fake cluster the service shop/web, with a replica on the node n1 in each of the states.
func serveReplicas(s *clitest.Session, states ...func(*cluster.Allocation)) {
	job := clitest.ComposeJob("shop", "web")
	job.TaskGroups[0].Count = len(states)
	s.Fake.ServeJobs(job)
	var stubs []api.AllocListStub
	for i, change := range states {
		a := &cluster.Allocation{ID: cluster.ID{byte(i + 1)}, Job: job, TaskGroup: "web", Index: int32(i), NodeName: "n1", DesiredStatus: cluster.DesiredRun,
			ClientStatus: cluster.ClientRunning, TaskStates: []cluster.TaskState{{Name: "web", State: cluster.TaskRunning}}}
		change(a)
		stubs = append(stubs, api.StubOf(a))
	}
	s.Fake.Handlers[api.JobAllocsList] = func(string, url.Values, []byte) (any, error) { return stubs, nil }
}

func TestPSMarksStoppingContainers(t *testing.T) {
	t.Chdir(t.TempDir())
	s := newEverydaySession(t)
	serveReplicas(s, func(*cluster.Allocation) {}, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
	if got, _ := s.Run("ps", "shop"); !regexp.MustCompile(`shop/web-1 .* running +0\nshop/web-2 .* running \(stopping\) +0\n`).MatchString(got) {
		t.Errorf("got:\n%s\nwant only the second container to be stopping", got)
	}
}

func TestLogsWarnOfUnreachableNode(t *testing.T) {
	t.Chdir(t.TempDir())
	s := newEverydaySession(t)
	serveReplicas(s, func(a *cluster.Allocation) { a.ClientStatus = cluster.ClientUnknown })
	if got, _ := s.Run("logs", "shop/web"); !strings.Contains(got, "node n1 is unreachable, so the logs of shop/web-1 are left out") {
		t.Errorf("got %q, want a warning of the node", got)
	}
}

func TestStatusHasNoCountForScheduledService(t *testing.T) {
	rows := serviceRows(&api.Project{Services: []api.ProjectService{{Name: "dump"}, {Name: "web", Desired: 2}}})
	if got := []string{rows[1][3], rows[2][3]}; !slices.Equal(got, []string{"-", "0/2"}) {
		t.Errorf("running = %q, want - and 0/2", got)
	}
}
