package kubedeploy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/server/api"
)

const allowList = "nginx.ingress.kubernetes.io/whitelist-source-range: 10.0.0.0/8"

func ingress(annotations string) string {
	return "---\n{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: i, annotations: {" + annotations + "}}, spec: {defaultBackend: {service: {name: s}}}}\n"
}

// changeOf applies one text after the other, and returns the result of the second.
func changeOf(t *testing.T, before, after string, jobs map[string]api.JobListStub) (*Namespace, []kube.Problem) {
	stored := kube.Merge(nil, loadObjects(t, before), kube.MergeOptions{Project: "shop"}).Objects
	for _, o := range stored {
		o.Applied = false
	}
	merged := kube.Merge(stored, loadObjects(t, after), kube.MergeOptions{Project: "shop"})
	n := &Namespace{Name: "default", jobs: jobs, source: kube.Source{Namespace: "default"}}
	return n, n.change(stored, merged.Objects, merged.Changes, merged.Changes)
}

func TestUndoKeepsSecretsClaimsAndProtection(t *testing.T) {
	app := func(version int) string {
		return workload("Deployment", "web", fmt.Sprint("terminationGracePeriodSeconds: ", version, ",")) + fmt.Sprintf(`---
{apiVersion: v1, kind: Service, metadata: {name: s}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: %[1]d}]}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: c}, data: {a: '%[1]d'}}
---
{apiVersion: v1, kind: Secret, metadata: {name: password}, stringData: {a: '%[1]d'}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {resources: {requests: {storage: %[1]dGi}}}}
`, version)
	}
	const all, keepingRoutes = "deployment/web configmap/c ingress/i service/s", "deployment/web configmap/c"
	for name, c := range map[string]struct {
		before, after string
		kept          []string
		want          string
	}{
		"an open route changes":      {ingress(""), ingress("a: b"), nil, all},
		"an open route is added":     {"", ingress(""), nil, all},
		"protection is removed":      {ingress(allowList), ingress(""), nil, all},
		"protection is added":        {ingress(""), ingress(allowList), nil, keepingRoutes},
		"authentication is added":    {ingress(""), ingress("nginx.ingress.kubernetes.io/auth-url: https://sso.example.org/check"), nil, keepingRoutes},
		"a protected route is added": {"", ingress(allowList), nil, keepingRoutes},
		"a protected route stays":    {ingress(allowList), ingress(allowList), nil, "deployment/web configmap/c service/s"},
		"another job is kept":        {ingress(""), ingress("a: b"), []string{"db"}, "deployment/web"},
		"the job is kept":            {ingress(""), ingress("a: b"), []string{"web"}, ""},
	} {
		n, _ := changeOf(t, app(1)+c.before, app(2)+c.after, nil)
		var got []string
		for _, o := range n.Objects() {
			for _, change := range n.undoneChanges(c.kept) {
				if change.New == o {
					got = append(got, o.Ref.String())
				}
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: restores %q, want %q", name, got, c.want)
		}
	}
}

func TestStoppedJobMissesProtection(t *testing.T) {
	web := workload("Deployment", "web", "") + service("web")
	for name, c := range map[string]struct {
		applied        string
		stopped, warns bool
	}{
		"stopped":           {ingress(allowList), true, true},
		"running":           {ingress(allowList), false, false},
		"applied with it":   {web + ingress(allowList), true, false},
		"the route is open": {ingress("a: b"), true, false},
	} {
		_, problems := changeOf(t, web+ingress(""), c.applied, map[string]api.JobListStub{"web": {Stop: c.stopped}})
		if warns := strings.Contains(fmt.Sprint(problems), "deployment/web is stopped"); warns != c.warns {
			t.Errorf("%s: got the problems %v", name, problems)
		}
	}
}
