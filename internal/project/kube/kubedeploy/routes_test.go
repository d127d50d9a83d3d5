package kubedeploy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/server/api"
)

func TestDeletedSecretClosesItsRoute(t *testing.T) {
	reader := strings.Replace(workload("Deployment", "reader", ""), "configMapRef: {name: c, optional: true}", "secretRef: {name: users}", 1)
	stored := kube.Merge(nil, loadObjects(t, workload("Deployment", "web", "")+service("web")+reader+`---
{apiVersion: v1, kind: Secret, metadata: {name: users}, stringData: {auth: 'ann:{SHA}a'}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, spec: {defaultBackend: {service: {name: s}}},
  metadata: {name: i, annotations: {nginx.ingress.kubernetes.io/auth-type: basic, nginx.ingress.kubernetes.io/auth-secret: users}}}
`), kube.MergeOptions{Project: "shop"}).Objects
	var deleted []*kube.Object
	for _, o := range stored {
		if o.Applied = false; o.Kind == kube.Secret {
			deleted = append(deleted, o)
		}
	}
	var warnings string
	d := &Deployer{OnEvent: func(_ string, e deploy.Event) { warnings += fmt.Sprintln(e) }}
	n := &Namespace{Name: "default", jobs: map[string]api.JobListStub{"web": {}, "reader": {}}, source: kube.Source{Namespace: "default"}}
	d.removeObjects(n, stored, deleted)
	if len(n.Batches) != 1 || fmt.Sprint(n.Batches[0].jobIDs()) != "[web]" {
		t.Errorf("got the batches %+v, want one for the route's job", n.Batches)
	}
	if !strings.Contains(warnings, "the route is left out") || !strings.Contains(warnings, "still used by reader,") {
		t.Errorf("got %q, want warnings of the route and of the other pod", warnings)
	}
}
