package cmd

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/exitcode"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

// A suggested command must find the job even without the current command's flags.
func TestJobCommandIncludesNamespace(t *testing.T) {
	for _, c := range []struct{ theirs, ours, namespace, id, want string }{
		{"", "", "default", "web", "cluster job status web"},
		{"", "", "team", "web", "cluster job status -namespace=team web"},
		{"", "team", "team", "web", "cluster job status web"},
		{"team", "", "team", "web", "cluster job status web"},
		{"team", "", "default", "web", "cluster job status -namespace=default web"},
		{"other", "team", "team", "web", "cluster job status web"},
		{"", "", "default", "it's", `cluster job status 'it'\''s'`},
	} {
		s := newSession(t)
		s.env["NOMAD_NAMESPACE"], s.env["CLUSTER_NAMESPACE"] = c.theirs, c.ours
		asked := &cmdContext{Context: cli.NewContext(nil, nil, nil), app: s.app(nil, nil)}
		if got := asked.jobCommand("status", cluster.JobKey{Namespace: c.namespace, ID: c.id}); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

// cancelOnText cancels a context when a given text is written.
type cancelOnText struct {
	bytes.Buffer
	text string
	end  func()
}

func (u *cancelOnText) Write(b []byte) (int, error) {
	n, err := u.Buffer.Write(b)
	if strings.Contains(u.Buffer.String(), u.text) {
		u.end()
	}
	return n, err
}

func TestInterruptedRestartReportsProgress(t *testing.T) {
	s := newSession(t)
	s.run("run", "-detach", "testdata/jobs/web.hcl")
	s.fake.apply("settle")
	ctx, end := context.WithCancel(t.Context())
	defer end()
	out := &cancelOnText{text: "Waiting 1h", end: end}
	line := cli.NewContext(nil, nil, nil)
	line.Context = ctx
	c := &cmdContext{Context: line, app: s.app(out, out), out: s.app(out, out).newOutput(true)}
	client, err := api.New(api.Config{Address: s.fake.server.URL})
	if err != nil {
		t.Fatal(err)
	}
	var batches [][]api.AllocListStub
	for _, a := range s.fake.allocs {
		stub := api.StubOf(a)
		stub.TaskStates = nil // nothing to wait for
		batches = append(batches, []api.AllocListStub{stub})
	}
	err = c.restartBatches(client, restartOptions{batchWait: time.Hour}, batches)
	if exit, ok := errors.AsType[*agent.ExitStatus](err); !ok || exit.Status != exitcode.Interrupted || !strings.Contains(out.String(), "Restart interrupted after batch 1 of 2; the remaining allocations were not restarted") {
		t.Errorf("%v\n%s", err, out)
	}
}
