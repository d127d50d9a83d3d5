package deploy

import (
	"context"
	"errors"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

// failingClient fails one request: "agent", "node", "source", or the ID of a job or the path of a
// variable.
type failingClient struct {
	*fakeClient
	request string
	err     error
}

func (c failingClient) AgentSelf(ctx context.Context) (*api.Agent, error) {
	if c.request == "agent" {
		return nil, c.err
	}
	return c.fakeClient.AgentSelf(ctx)
}

func (c failingClient) Node(ctx context.Context, id cluster.ID, q api.Query) (*cluster.Node, api.Meta, error) {
	if c.request == "node" {
		return nil, api.Meta{}, c.err
	}
	return c.fakeClient.Node(ctx, id, q)
}

func (c failingClient) JobSubmission(context.Context, string, uint64, api.Query) (*api.JobSubmission, api.Meta, error) {
	if c.request == "source" {
		return nil, api.Meta{}, c.err
	}
	return nil, api.Meta{}, errNotFound
}

func (c failingClient) Job(ctx context.Context, id string, q api.Query) (*cluster.Job, api.Meta, error) {
	if c.request == id {
		return nil, api.Meta{}, c.err
	}
	return c.fakeClient.Job(ctx, id, q)
}

func (c failingClient) Variable(ctx context.Context, path string, q api.Query) (*cluster.Variable, api.Meta, error) {
	if c.request == path {
		return nil, api.Meta{}, c.err
	}
	return c.fakeClient.Variable(ctx, path, q)
}

// A token that may not make a request does without its result. Any other error ends the command.
func TestFailedReadIsNotTakenForResult(t *testing.T) {
	const hostPath = `services: {db: {image: app, volumes: ["/srv:/srv"]}}`
	up := func(_ *fixture, r *testRun) error { return r.up() }
	for name, c := range map[string]struct {
		request string
		prepare func(*fixture)
		run     func(*fixture, *testRun) error
	}{
		"node for new host paths": {"agent", func(f *fixture) { f.write("compose.yaml", hostPath) }, up},
		"node of the host paths": {"node", func(f *fixture) {
			f.write("compose.yaml", hostPath)
			f.must(f.newRun().up())
		}, up},
		"host of a directory": {"agent", (*fixture).writeShop, func(_ *fixture, r *testRun) error {
			return r.onNode(compose.PathsInPlace).up()
		}},
		"paths of another project": {"compose/other", (*fixture).writeShop, up},
		"other users of a volume": {"other-app", (*fixture).deployShop, func(_ *fixture, r *testRun) error {
			return r.down(DownRequest{Volumes: true})
		}},
		"source of a stopped job": {"source", (*fixture).deployShop, func(f *fixture, r *testRun) error {
			f.must(r.Load(r.ctx))
			f.must(r.Stop(r.ctx, r.JobIDs()))
			return r.Start(r.ctx, r.JobIDs(), StartOptions{})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			outage := cluster.Errorf(cluster.CodeUnavailable, "No cluster leader")
			for failure, want := range map[error]error{outage: outage, errDenied: nil} {
				simulate(t, func(t *testing.T, f *fixture) {
					c.prepare(f)
					other := &cluster.Job{ID: "other-app", Meta: map[string]string{project.MetaProject: "other"}}
					f.commit(func() { f.jobs[other.ID] = &fakeJob{versions: []*cluster.Job{other}} })
					r := f.newRun()
					r.config.Client = failingClient{r.connection, c.request, failure}
					r.client = r.config.Client
					if err := c.run(f, r); !errors.Is(err, want) {
						t.Errorf("after %q: error = %v, want %v", failure, err, want)
					}
				})
			}
		})
	}
}
