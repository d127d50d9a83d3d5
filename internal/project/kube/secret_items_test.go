package kube

import (
	"testing"

	"github.com/cluster/cluster/internal/project"
)

func TestSecretItemsMatchThoseOfJobs(t *testing.T) {
	objects, _ := load(t, obj(Secret, "db.main", "data: {password: c2VjcmV0, .hidden: eA==, binary: /wA=}")+
		web("volumes: [{name: s, secret: {secretName: db.main}}],",
			"env: [{name: P, valueFrom: {secretKeyRef: {name: db.main, key: password}}}], volumeMounts: [{name: s, mountPath: /s}]"))
	objects = Merge(nil, objects, MergeOptions{Project: "shop"}).Objects
	items, secrets := (&Source{Namespace: "default", Objects: objects}).Translate(project.Record{}).Jobs[0].Items, SecretItems(objects)
	if len(items) != 4 {
		t.Fatalf("the job has the items %v, want three files and a variable", items)
	}
	for key, item := range items {
		if secrets[key] != item.Value {
			t.Errorf("%s = %q, want %q", key, secrets[key], item.Value)
		}
	}
}
