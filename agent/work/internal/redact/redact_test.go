package redact

import (
	"fmt"
	"net/url"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// Values are redacted in every encoding.
func TestValuesAreReplacedByReferences(t *testing.T) {
	const token = `Ge"heim/ü &eins+zwei`
	a := testAlloc(func(j *cluster.Job) {
		j.Meta = map[string]string{"pin": "${secret.m.pin}"}
		j.TaskGroups[0].Tasks[0].Config = map[string]any{"args": []any{"${secret.m.token}", `${env["KEY"]}`, "${COUNT}"}}
	})
	h := New(a, &a.Group().Tasks[0], cluster.TaskInputs{Secrets: map[string]string{"m.token": token, "m.pin": "4711"},
		Files: map[string]string{"KEY": "of-a-template", "COUNT": "1", "USER": "postgres"}})
	for text, want := range map[string]string{
		"run /no/" + token + ": not found":                      "run /no/${secret.m.token}: not found",
		fmt.Sprintf("run %q", token):                            `run "${secret.m.token}"`,
		fmt.Sprintf("run %.12q", token):                         `run "${secret.m.token}"`,
		"get ?t=" + url.QueryEscape(token):                      "get ?t=${secret.m.token}",
		"get /" + url.PathEscape(token):                         "get /${secret.m.token}",
		"get " + (&url.URL{Path: "/" + token + ".gz"}).String(): "get /${secret.m.token}.gz",
		"4711of-a-template, 4711":                               "${secret.m.pin}${KEY}, ${secret.m.pin}",
		"pull postgres:17: status 1":                            "pull postgres:17: status 1",
	} {
		if got := h.Text(text); got != want {
			t.Errorf("%s\n got %s\nwant %s", text, got, want)
		}
	}
}

// testAlloc returns an allocation of an edited job with one task.
func testAlloc(edit func(*cluster.Job)) *cluster.Allocation {
	job := &cluster.Job{TaskGroups: []cluster.TaskGroup{{Name: "g", Tasks: []cluster.Task{{Name: "web"}}}}}
	edit(job)
	return &cluster.Allocation{Job: job, TaskGroup: "g"}
}
