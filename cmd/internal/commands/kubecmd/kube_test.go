package kubecmd

import (
	"context"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/internal/project/kube/manifest"
	"github.com/cluster/cluster/server/api"
)

func TestParseTargets(t *testing.T) {
	for args, want := range map[string]string{
		"po":                      "[Pod] [] <nil>",
		"deploy,ingresses":        "[Deployment Ingress] [] <nil>",
		"sts a b":                 "[] [statefulset/a statefulset/b] <nil>",
		"deployment.apps/a svc/b": "[] [deployment/a service/b] <nil>",
		"nodes":                   "unknown kind",
		"deploy/a b":              "use either",
		"deploy svc/b":            "use either",
	} {
		kinds, refs, err := parseTargets(strings.Fields(args))
		if got := fmt.Sprint(kinds, refs, err); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", args, got, want)
		}
	}
}

func TestDefaultProject(t *testing.T) {
	for dir, want := range map[string]string{"/src/My Shop/deploy/k8s": "my-shop", "/src/blog": "blog", "/k8s": "default", "": "default"} {
		if got := defaultProject(filepath.FromSlash(dir), nil); got != want {
			t.Errorf("%q: got %q, want %q", dir, got, want)
		}
	}
	chart := manifest.Document{FromChart: true, Root: nodeOf(map[string]any{"metadata": map[string]any{"labels": map[string]string{"app.kubernetes.io/instance": "wiki"}}})}
	if got := defaultProject("/tmp", []manifest.Document{chart}); got != "wiki" {
		t.Errorf("got %q for a chart, want its release", got)
	}
}

// sessionWithVolume returns a cluster that has no stored objects, and one volume.
func sessionWithVolume(t *testing.T, name func() string) *clitest.Session {
	s := clitest.NewSession(t, Command)
	s.Fake.Handlers[api.VariablesList] = func(string, url.Values, []byte) (any, error) { return nil, nil }
	s.Fake.Handlers[api.NamespacesList] = s.Fake.Handlers[api.VariablesList]
	s.Fake.Handlers[api.NamespaceRead] = func(string, url.Values, []byte) (any, error) { return cluster.Namespace{}, nil }
	s.Fake.Handlers[api.VolumesList] = func(string, url.Values, []byte) (any, error) { return []map[string]string{{"Name": name()}}, nil }
	return s
}

func TestKubectlHabits(t *testing.T) {
	s := sessionWithVolume(t, func() string { return "data-db[0]" })
	s.Env["C"], s.Stdin = "from the environment", "\ufeff# note\r\n  A=\"x=y\" \r\n\nC\n"
	for args, want := range map[string]string{
		"create cm c --from-env-file=- --dry-run=client -o yaml":       "  A: '\"x=y\" '\n  C: from the environment\n",
		"create secret generic s -n shop --from-literal=a=b --dry-run": "data:\n  a: Yg==\nkind: Secret\nmetadata:\n  name: s\n  namespace: shop\n",
		"create cm c -o yaml":            "together with --dry-run",
		"delete pvc -l app=db --volumes": "`cluster kube delete -n default --volumes pvc NAME…`",
		"get pvc --show-labels":          "Labels",
		"describe pod web -n shop":       "`cluster why PROJECT/NAME`",
		"rollout history deploy/web":     "`cluster project history PROJECT`",
		"rollout restart job/once":       "does not support the kind Job: use one of DaemonSet Deployment StatefulSet",
		"scale ds/agent --replicas 2":    "does not support the kind DaemonSet",
		"rollout undo deploy web":        "deployment/web not found",
		"rollout status sts":             "no workload is selected",
	} {
		if out, _ := s.Run(strings.Fields("kube " + args)...); !strings.Contains(out, want) {
			t.Errorf("%s: want %q in\n%s", args, want, out)
		}
	}
}

func TestWatchPrintsOnlyChanges(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	polls := 0
	s := sessionWithVolume(t, func() string {
		if polls++; polls == 4 {
			cancel()
		}
		return fmt.Sprint("v", min(polls, 2))
	})
	s.Context = ctx
	if out, _ := s.Run("kube", "get", "pvc", "-w", "-o", "name"); out != "persistentvolumeclaim/v1\n\npersistentvolumeclaim/v2\n" {
		t.Errorf("got %q", out)
	}
}

func TestPlanSaysWhatScalingDoesToPods(t *testing.T) {
	for count, want := range map[int]string{0: "all pods stop", 1: "the number of pods changes", 2: "the pods keep running"} {
		job := func(count int) *cluster.Job {
			return &cluster.Job{TaskGroups: []cluster.TaskGroup{{Name: "web", Count: count}}}
		}
		step := project.JobStep{Action: project.ActionUpdate, Type: cluster.JobTypeService, Groups: []project.GroupChange{{Count: count}},
			Diff: cluster.Diff(job(2), job(count), true)}
		if got := jobRow(step, kubedeploy.Workloads)[3]; !strings.HasPrefix(got, want) {
			t.Errorf("from 2 pods to %d: got %q, want %q", count, got, want)
		}
	}
}

func TestMissingNamespaceIsPlanned(t *testing.T) {
	s := sessionWithVolume(t, func() string { return "data" })
	s.Fake.Handlers[api.NamespaceRead] = func(string, url.Values, []byte) (any, error) {
		return nil, cluster.Errorf(cluster.CodeNotFound, "not found")
	}
	s.Fake.Handlers[api.JobFeaturesRead] = func(_ string, q url.Values, _ []byte) (any, error) {
		if q.Get("namespace") == "shop" {
			return nil, cluster.Errorf(cluster.CodeRejected, "nonexistent namespace")
		}
		return api.JobFeatures{ServerLevel: 2}, nil
	}
	s.Stdin = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}"
	if out, status := s.Run("kube", "apply", "-n", "shop", "-f", "-", "--dry-run"); status != 0 || !strings.Contains(out, "configmap/a created") {
		t.Errorf("got status %d and\n%s", status, out)
	}
}

func TestOnlyNamedNamespacesAreEmptied(t *testing.T) {
	shop, wiki := kube.Ref{Kind: kube.Namespace, Name: "shop"}, kube.Ref{Kind: kube.Namespace, Name: "wiki"}
	for name, c := range map[string]struct {
		filter filter
		want   string
	}{
		"named":          {filter{refs: []kube.Ref{wiki, shop, wiki}}, "shop wiki"},
		"by kind":        {filter{kinds: []kube.Kind{kube.Namespace}}, ""},
		"of one project": {filter{refs: []kube.Ref{shop}, project: "app"}, ""},
		"beside a Pod":   {filter{refs: []kube.Ref{shop, {Kind: kube.Pod, Name: "wiki"}}}, ""},
		"default":        {filter{refs: []kube.Ref{{Kind: kube.Namespace, Name: "default"}}}, ""},
	} {
		if got := strings.Join(c.filter.wholeNamespaces(), " "); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
