package projectrun

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/imagebuild"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/internal/project/kube/manifest"
	"github.com/cluster/cluster/server/api"
)

const password = "hunter2hunter2"

// writeSource writes pairs of names and contents into the working directory, which is new. A content that
// starts with "->" is the target of a symbolic link.
func writeSource(t *testing.T, files ...string) (root string) {
	t.Helper()
	root, err := filepath.EvalSymlinks(t.TempDir())
	t.Chdir(root)
	for pair := range slices.Chunk(files, 2) {
		err = errors.Join(err, os.MkdirAll(filepath.Dir(pair[0]), 0o755))
		if target, isLink := strings.CutPrefix(pair[1], "->"); isLink {
			err = errors.Join(err, os.Symlink(target, pair[0]))
		} else {
			err = errors.Join(err, os.WriteFile(pair[0], []byte(pair[1]), 0o644))
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return root
}

// newTestRun returns a run on a cluster that is empty but for the project's values. A write fails the test.
func newTestRun(t *testing.T, root string, spec api.ProjectRunSpec) *run {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method != http.MethodGet && !strings.HasSuffix(r.URL.Path, "/plan"): // a plan is a dry run
			t.Errorf("the run calls %s %s, want no write", r.Method, r.URL)
			http.Error(w, "refused", http.StatusForbidden)
		case r.URL.Path == "/v1/var/"+api.ProjectVariablePath("shop"):
			json.NewEncoder(w).Encode(cluster.Variable{Items: map[string]string{"PASSWORD": password, "TAG": "stored"}})
		case r.URL.Path == api.JobsList.Path, r.URL.Path == api.VolumesList.Path, r.URL.Path == api.StorageClassesList.Path:
			io.WriteString(w, "[]")
		default:
			http.NotFound(w, r)
		}
	}))
	t.Cleanup(server.Close)
	app := &cli.App{Stdout: io.Discard, Stderr: io.Discard, Now: time.Now, Terminal: func() (cli.TerminalSize, bool) { return cli.TerminalSize{}, false },
		Getenv: func(name string) string { return map[string]string{"CLUSTER_ADDR": server.URL}[name] }}
	c := app.NewContext(t.Context())
	client, err := c.Client()
	if err != nil {
		t.Fatal(err)
	}
	spec.Project, spec.Namespace = "shop", cluster.DefaultNamespace
	return newRun(c, client, spec, root, nil)
}

// expectRejected checks the first problem, as FILE:LINE: TEXT, of a sync with pruning from the directory app.
func expectRejected(t *testing.T, want string, files ...string) {
	t.Helper()
	root := writeSource(t, files...)
	r := newTestRun(t, root, api.ProjectRunSpec{Kind: api.RunSync, Source: api.SourceGit,
		Settings: api.ProjectSettings{Prune: true, Git: &api.GitSource{URL: "https://git.example.org/shop", Path: "app"}}})
	r.execute(t.Context())
	report := r.reporter.snapshot()
	text, _ := json.Marshal(report)
	if report.State != api.RunRejected || len(report.Detail.Problems) == 0 || strings.Contains(string(text), password) || strings.Contains(string(text), root) {
		t.Fatalf("report = %s, want a rejection without secrets and absolute paths", text)
	}
	p := report.Detail.Problems[0]
	before, after, _ := strings.Cut(want, "…")
	if got := fmt.Sprintf("%s:%d: %s", p.File, p.Line, p.Text); !p.Fatal || !strings.HasPrefix(got, before) || !strings.Contains(got, after) {
		t.Errorf("problem = %s, want %s", got, want)
	}
}

const (
	web       = "services:\n  web:\n    image: app\n"
	configMap = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n"
)

func TestEmptyOrBrokenSourceIsRejected(t *testing.T) {
	expectRejected(t, ":0: app does not exist…nothing was changed or pruned", "compose.yaml", web)
	expectRejected(t, ":0: directory app has no Compose file…", "compose.yaml", web, "app/README", "")
	expectRejected(t, ":0: the files define no enabled service…`cluster project update shop -profile other`", "app/compose.yaml", web+"    profiles: [other]\n")
	expectRejected(t, ":0: …empty", "app/compose.yaml", "")
	expectRejected(t, "app/compose.yaml:4: …", "app/compose.yaml", web+"    ports: a: b\n")
	expectRejected(t, "app/compose.yaml:4: …imgae: unknown key", "app/compose.yaml", web+"    imgae: app\n")
	expectRejected(t, ":0: the manifests have no supported object…", "app/a.yaml", "apiVersion: v1\nkind: List\nitems: []\n")
	expectRejected(t, "app/b.yaml:1: this is not a Kubernetes object…or name the manifests in the project's list of files", "app/a.yaml", configMap, "app/b.yaml", "a: b\n")
	expectRejected(t, "app/web.nomad:1: …", "app/web.nomad", `job "web" {`)
}

func TestUnsupportedLayoutsAreExplained(t *testing.T) {
	expectRejected(t, ":0: directory app has files of several formats…", "app/compose.yaml", web, "app/a.yaml", configMap)
	expectRejected(t, ":0: app is a Helm chart: render it with `helm template NAME app`, and commit…", "app/Chart.yaml", "apiVersion: v2\n")
	expectRejected(t, ":0: app has a kustomization…`kustomize build app`, and commit", "app/kustomization.yaml", "namePrefix: a\n")
	expectRejected(t, "app/a.yaml:1: no controller…render its chart with `helm template a wiki --version 1.0`, and commit", "app/a.yaml",
		"apiVersion: helm.cattle.io/v1\nkind: HelmChart\nmetadata: {name: a}\nspec: {chart: wiki, version: '1.0'}\n")
	expectRejected(t, `app/a.yaml:1: it is for namespace "other"…`, "app/a.yaml", strings.Replace(configMap, "name: a", "name: a, namespace: other", 1))
}

func TestFilesOutsideOfSourceAreRefused(t *testing.T) {
	outside := filepath.Join(t.TempDir(), "outside")
	if err := os.WriteFile(outside, []byte("A=1\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	const refusal = "…outside of the project's source"
	expectRejected(t, "app/compose.yaml:4: "+refusal, "app/compose.yaml", web+"    env_file: "+outside)
	expectRejected(t, "app/compose.yaml:4: "+refusal, "app/compose.yaml", web+"    volumes: ['./link:/a:ro']", "app/link", "->"+outside)
	expectRejected(t, "app/compose.yaml:4: "+refusal, "app/compose.yaml", web+"    build: ../..")
	expectRejected(t, "app/compose.yaml:4: ~/data is in a user's home directory…", "app/compose.yaml", web+"    volumes: ['~/data:/a']")
	expectRejected(t, "app/compose.yaml:4: …./missing.env", "app/compose.yaml", web+"    env_file: missing.env")
}

func TestEncryptedSourceIsRejected(t *testing.T) {
	const value = "ENC[AES256_GCM,data:eA==,iv:eA==,tag:eA==,type:str]"
	expectRejected(t, "app/compose.yaml:4: app/a.env is still encrypted with SOPS: the cluster has no key…the project's values",
		"app/compose.yaml", web+"    env_file: a.env", "app/a.env", "A="+value+"\nsops_mac="+value)
	expectRejected(t, "app/a.yaml:4: this value is still encrypted with SOPS: the cluster has no key…`cluster kube create secret`",
		"app/a.yaml", "apiVersion: v1\nkind: Secret\nmetadata: {name: a}\nstringData: {a: '"+value+"'}\n")
}

func TestValuesAreNeverPrinted(t *testing.T) {
	expectRejected(t, "…${PASSWORD}", "app/compose.yaml", web+"    ports: ['$PASSWORD:80']")
}

func TestOnlyProjectValuesAreInterpolated(t *testing.T) {
	t.Setenv("CLUSTER_TOKEN", "token")
	root := writeSource(t, "compose.yaml", "name: other\n"+web+"    environment: {A: $PASSWORD $TAG $CLUSTER_TOKEN., CLUSTER_TOKEN: }\n    volumes: ['$PWD/a:/a']\n")
	r := newTestRun(t, root, api.ProjectRunSpec{Kind: api.RunDiff, Source: api.SourceUpload, Env: map[string]string{"TAG": "typed"}})
	d, err := r.open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	job := d.(*services).in.Source.Translate(project.Record{}.Clone()).Jobs[0]
	if job.ID != "shop-web" || len(job.Items) != 1 || job.Items["A"].Value != password+" typed ." || len(job.HostPaths) > 0 {
		t.Errorf("job %s has the items %v and the host paths %v", job.ID, job.Items, job.HostPaths)
	}
}

func TestUnknownProfileGetsWarning(t *testing.T) {
	root := writeSource(t, "compose.yaml", web+"  debug: {image: app, profiles: [debug]}\n  tools: {image: app, profiles: [tools]}\n")
	r := newTestRun(t, root, api.ProjectRunSpec{Kind: api.RunDiff, Settings: api.ProjectSettings{Profiles: []string{"debug", "tool", "*"}}})
	if _, err := r.open(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := r.reporter.snapshot().Detail.Problems; len(got) != 1 || got[0].Fatal || !strings.Contains(got[0].Text, `no service has the profile "tool"`) {
		t.Errorf("problems = %+v, want one warning for the profile tool", got)
	}
}

func TestDiagnosisDoesNotAdviseTheCommandLine(t *testing.T) {
	for _, command := range []string{"compose up", "kube apply"} {
		if got := reword("fix the error on the node, then run `cluster " + command + "`"); got != "fix the error on the node, then deploy again" {
			t.Errorf("the remedy with %s becomes %q", command, got)
		}
	}
}

func TestFindFiles(t *testing.T) {
	const job = `job "a" {}`
	for _, c := range []struct {
		settings api.ProjectSettings
		files    []string
		want     string
	}{
		{files: []string{"docker-compose.yml", web, "grafana.yml", "apiVersion: 1\n", "docker-bake.hcl", ""}, want: "compose [docker-compose.yml] true"},
		{files: []string{"stack.yml", web}, want: "compose [stack.yml] false"},
		{files: []string{"compose.yaml", configMap}, want: "kubernetes [compose.yaml] true"},
		{files: []string{"a.vars.hcl", "", "b.hcl", job, "c.nomad", job, "volume.hcl", ""}, want: "jobs [b.hcl c.nomad a.vars.hcl] false"},
		{api.ProjectSettings{Format: api.FormatJobs}, []string{"compose.yaml", web, "a.nomad", job}, "jobs [a.nomad] false"},
		{api.ProjectSettings{Files: []string{"k8s"}}, []string{"compose.yaml", web, "k8s/a.yaml", configMap}, "kubernetes [k8s] false"},
	} {
		files, err := findFiles(writeSource(t, c.files...), c.settings)
		if err != nil {
			t.Errorf("%q: %v", c.files, err)
		} else if got := fmt.Sprint(files.format, " ", files.names, " ", files.implied); got != c.want {
			t.Errorf("%q gives %s, want %s", c.files, got, c.want)
		}
	}
}

func TestBuildInputsAreContentAndOptions(t *testing.T) {
	inputs := func(service string, files ...string) string {
		root := writeSource(t, slices.Concat([]string{"compose.yaml", "services:\n  web: " + service, "web/Dockerfile", "FROM app\nCOPY . .",
			"web/.dockerignore", "*.md", "web/main.go", "1"}, files)...)
		d, err := newTestRun(t, root, api.ProjectRunSpec{}).open(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return d.(*services).in.Source.Translate(project.Record{}.Clone()).Images["web"].Inputs
	}
	base := inputs("{build: web}")
	if got := inputs("{build: web, hostname: a}", "web/README.md", "new", "other/file", "new"); got != base || base == "" {
		t.Errorf("inputs = %q, want %q for a change outside of the context", got, base)
	}
	for name, got := range map[string]string{
		"file":       inputs("{build: web}", "web/main.go", "2"),
		"Dockerfile": inputs("{build: {context: web, dockerfile: ../Dockerfile}}", "Dockerfile", "FROM other"),
		"argument":   inputs("{build: {context: web, args: [TAG]}}"),
		"target":     inputs("{build: {context: web, target: a}}"),
		"platform":   inputs("{build: web, platform: linux/arm64}"),
	} {
		if got == base {
			t.Errorf("another %s has the same inputs", name)
		}
	}
}

func TestConfirmationsCountOnlyForTheirCommit(t *testing.T) {
	options := api.ProjectRunOptions{Confirmed: []api.ProjectConfirmation{{Kind: "origin"}}, ConfirmedCommit: "a"}
	for want, spec := range []api.ProjectRunSpec{{Source: api.SourceGit, Commit: &api.GitCommit{Hash: "b"}}, {Source: api.SourceGit, Commit: &api.GitCommit{Hash: "a"}}} {
		if spec.ProjectRunOptions = options; len(confirmed(spec)) != want {
			t.Errorf("commit %s has the confirmations %v, want %d", spec.Commit.Hash, confirmed(spec), want)
		}
	}
	if len(confirmed(api.ProjectRunSpec{Source: api.SourceUpload, ProjectRunOptions: options})) != 1 {
		t.Error("an upload lacks its confirmation")
	}
}

func TestPruningAllWorkloadsNeedsConfirmation(t *testing.T) {
	old := &kube.Object{Ref: kube.Ref{Kind: kube.Deployment, Name: "old"}}
	old.Root = manifest.NewString("")
	changes := []kube.Change{{Action: kube.Created, New: old}, {Action: kube.Pruned, Old: old}}
	if len(confirmRemoval(&kubedeploy.Namespace{Changes: changes})) != 1 {
		t.Error("a rename needs no confirmation")
	}
	if len(confirmRemoval(&kubedeploy.Namespace{Changes: append(changes, kube.Change{Action: kube.Unchanged, Old: old, New: old})})) != 0 {
		t.Error("pruning one of two workloads needs a confirmation")
	}
}

func TestOnlyTroubleOfClusterIsTransient(t *testing.T) {
	for err, want := range map[error]bool{
		fmt.Errorf("plan: %w", cluster.Errorf(cluster.CodeUnavailable, "no leader")): true,
		fmt.Errorf("lock: %w", deploy.ErrLockTimeout):                                true,
		&imagebuild.BuildError{Transient: true}:                                      true,
		&imagebuild.BuildError{}:                                                     false,
		cluster.Errorf(cluster.CodeForbidden, "needs an opt-in"):                     false,
		&os.PathError{Err: os.ErrNotExist}:                                           false,
		&deploy.StartError{}:                                                         false,
	} {
		if isTransient(err) != want {
			t.Errorf("isTransient(%#v) = %t", err, !want)
		}
	}
}

func TestKeptDatabaseFailsWithChoices(t *testing.T) {
	r := &run{spec: api.ProjectRunSpec{Project: "shop", Namespace: "prod"}, backups: map[string]string{"shop_data": "b.tar.zst"}}
	result := recovery{cause: "db has exited", reverted: []string{"shop-web"}}
	if state, _ := result.outcome(); state != api.RunRolledBack {
		t.Errorf("state = %s, want rolled-back", state)
	}
	result.kept, result.stateful, result.volumes = []string{"shop-db"}, []string{"shop-db"}, []string{"shop_data"}
	state, _ := result.outcome()
	advice := strings.Join(r.advice(result), "\n")
	for _, want := range []string{"Push a fix", "`cluster project rollback -namespace prod shop`. That does not restore data",
		"cluster volume restore -namespace prod -stored -replace shop_data b.tar.zst &&\n      cluster project rollback -namespace prod -yes shop &&\n"} {
		if state != api.RunFailed || !strings.Contains(advice, want) {
			t.Errorf("the state is %s, and the advice:\n%s\nwant failed and %q", state, advice, want)
		}
	}
}

// fakeBackups is a node whose backups take two polls.
type fakeBackups struct {
	api.StoredBackups
	failure string
	losesIt bool
	polls   int
}

type backupNode struct{ *fakeBackups }

func (n backupNode) StoredBackups(context.Context, cluster.ID) (*api.StoredBackups, error) {
	return &n.fakeBackups.StoredBackups, nil
}

func (n backupNode) CreateStoredBackup(context.Context, cluster.ID) (*api.VolumeOperation, error) {
	n.Operation = &api.VolumeOperation{Backup: "b.tar.zst", Started: time.Now()}
	return n.Operation, nil
}

func (n backupNode) VolumeOperation(context.Context, cluster.ID) (*api.VolumeOperation, error) {
	if n.polls++; n.polls == 2 {
		if n.Operation.Finished, n.Operation.Error = time.Now(), n.failure; n.failure == "" && !n.losesIt {
			n.Backups = []api.StoredBackup{{Name: n.Operation.Backup}}
		}
	}
	return n.Operation, nil
}

func TestImageUpdateNeedsVerifiedBackup(t *testing.T) {
	destination := api.StoredBackups{Destination: "/backups"}
	for _, c := range []struct {
		node    fakeBackups
		unsaved []string
		want    string
	}{
		{node: fakeBackups{StoredBackups: destination}},
		{want: "has no backup destination: add one with `cluster backup destination add`"},
		{node: fakeBackups{StoredBackups: destination, failure: "verify: wrong checksum"}, want: "wrong checksum"},
		{node: fakeBackups{StoredBackups: destination, losesIt: true}, want: "does not list b.tar.zst"},
		{node: fakeBackups{StoredBackups: destination}, unsaved: []string{"shop-cache"}, want: "shop-cache is in a host path or an anonymous volume"},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := &run{backups: map[string]string{}, reporter: newReporter(api.ProjectRunSpec{}, "", nil, io.Discard)}
			m := &images{run: r, skipped: map[string]string{}, planned: &deploy.ImageUpdate{Writes: []deploy.DataWrite{
				{Images: []string{"db:1"}, Volumes: []api.VolumeStub{{Name: "data"}}, Unsaved: c.unsaved}, {Images: []string{"stateless:1"}}}}}
			_, checkErr := m.skipWhere(t.Context(), backupNode{&c.node}, m.checkBackups)
			_, err := m.skipWhere(t.Context(), backupNode{&c.node}, m.backUp)
			if err = errors.Join(checkErr, err); err != nil || m.skipped["stateless:1"] != "" || (r.backups["data"] != "") != (c.want == "") ||
				(m.skipped["db:1"] == "") != (c.want == "") || !strings.Contains(m.skipped["db:1"], c.want) {
				t.Errorf("skipped = %q, backups = %q, error = %v, want only db:1 skipped, for %q", m.skipped, r.backups, err, c.want)
			}
		})
	}
}

func TestGatewayOfOtherNamespaceIsNotDeployed(t *testing.T) {
	expectRejected(t, ":0: the manifests have no supported object…", "app/a.yaml",
		"apiVersion: gateway.networking.k8s.io/v1\nkind: Gateway\nmetadata: {name: a, namespace: other}\n")
}
