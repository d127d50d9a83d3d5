package prunecmd

import (
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/server/api"
)

// testCluster has an unused object of each kind. Its record needs the volume to go first.
type testCluster struct {
	*clitest.Session
	unused   []api.Unused
	deleted  []string
	refused  string // the kind that cannot be deleted
	onListed func()
}

func newTestCluster(t *testing.T) *testCluster {
	c := &testCluster{onListed: func() {}, unused: []api.Unused{
		{Kind: api.UnusedImage, Namespace: "default", Name: "app:1", Size: new(int64(5 << 20))},
		{Kind: api.UnusedVolume, Namespace: "default", Name: "data", ID: cluster.ID{1}},
		{Kind: api.UnusedAnonymousVolume, Namespace: "default", Name: "db.db[0]:/data", ID: cluster.ID{2}},
		{Kind: api.UnusedOldCopy, Namespace: "default", Name: "data", ID: cluster.ID{3}},
		{Kind: api.UnusedProject, Namespace: "default", Name: "shop", Requires: []api.UnusedKind{api.UnusedVolume}},
	}}
	c.Session = clitest.NewSession(t, func(app *cli.App) *cli.Command {
		return Command(app, func(*cli.Context, *api.Client) (int64, error) { return 1 << 20, nil })
	})
	handlers := c.Fake.Handlers
	handlers[api.UnusedList] = func(string, url.Values, []byte) (any, error) {
		defer c.onListed()
		return slices.Clone(c.unused), nil
	}
	handlers[api.VolumeSizeRead] = func(id string, _ url.Values, _ []byte) (any, error) {
		if id != (cluster.ID{1}).String() {
			return nil, cluster.Errorf(cluster.CodeNotFound, "404 page not found")
		}
		return 2 << 20, nil
	}
	handlers[api.AnonymousVolumesList] = func(string, url.Values, []byte) (any, error) { return []api.AnonymousVolume{}, nil }
	for route, kind := range map[api.Route]api.UnusedKind{api.ImageDelete: api.UnusedImage, api.VolumeDelete: api.UnusedVolume,
		api.AnonymousVolumeDelete: api.UnusedAnonymousVolume, api.VolumeCopyDelete: api.UnusedOldCopy} {
		handlers[route] = func(_ string, q url.Values, _ []byte) (any, error) {
			if string(kind) == c.refused || q.Get("force") == "true" {
				return nil, cluster.Errorf(cluster.CodeRejected, "refused")
			}
			if c.deleted = append(c.deleted, string(kind)); kind == api.UnusedVolume {
				c.unused[len(c.unused)-1].Requires = nil
			}
			return struct{}{}, nil
		}
	}
	return c
}

func TestPruneDeletesOnlyWhatWasConfirmedAndIsStillUnused(t *testing.T) {
	answer := func(text string) func(*testCluster) {
		return func(c *testCluster) { c.Size, c.Stdin = cli.TerminalSize{Width: 200, Height: 50}, text }
	}
	for name, s := range map[string]struct {
		args            string
		prepare         func(*testCluster)
		status          int
		deleted, output string
	}{
		"no terminal":   {"-volumes", nil, 1, "", "add --yes"},
		"declined":      {"-volumes", answer("n\n"), 1, "", "Remove 1 image, 1 volume, 1 anonymous volume, 1 project record, with all their data?"},
		"confirmed":     {"", answer("y\n"), 0, "image", "Remove 1 image?"},
		"dry run":       {"-dry-run -yes -volumes", nil, 0, "", "unknown"},
		"JSON":          {"-json -volumes", nil, 0, "", `"Removed": false`},
		"no data flag":  {"-yes", nil, 0, "image", "keep: needs -volumes"},
		"volumes":       {"-yes -volumes", nil, 0, "image volume anonymous-volume", "Removed project record shop\nTotal reclaimed space: 3"},
		"old copies":    {"-yes -old-copies", nil, 0, "image old-copy", "Removed old copy data"},
		"refused":       {"-yes -volumes", func(c *testCluster) { c.refused = "volume" }, 1, "image anonymous-volume", "record shop: its project still has data"},
		"no permission": {"-yes -old-copies", func(c *testCluster) { c.unused[3].Forbidden = true }, 0, "image", "keep: no permission"},
		"came into use": {"-yes -old-copies", func(c *testCluster) { c.onListed = func() { c.unused = c.unused[:3] } }, 1, "image", "come into use"},
		"pushed again":  {"-yes", func(c *testCluster) { c.onListed = func() { c.unused[0].PushTime++ } }, 1, "", "has changed"},
		"replaced":      {"-yes -old-copies", func(c *testCluster) { c.onListed = func() { c.unused[3].ID[0]++ } }, 1, "image", "has changed"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newTestCluster(t)
			if s.prepare != nil {
				s.prepare(c)
			}
			output, status := c.Run(strings.Fields("prune " + s.args)...)
			if deleted := strings.Join(c.deleted, " "); status != s.status || deleted != s.deleted || !strings.Contains(output, s.output) {
				t.Errorf("status %d, deleted %q; want %d, %q, and %q in:\n%s", status, deleted, s.status, s.deleted, s.output, output)
			}
		})
	}
}

func TestPruneReportsEachObjectAsJSON(t *testing.T) {
	text, _ := newTestCluster(t).Run("prune", "-json", "-yes")
	var out pruneOutput
	if err := json.Unmarshal([]byte(text), &out); err != nil || len(out.Items) != 5 {
		t.Fatalf("output = %s, %v; want five objects", text, err)
	}
	if image, volume := out.Items[0], out.Items[1]; !image.Removed || volume.Removed || *volume.Size != 2<<20 ||
		!slices.Equal(volume.NeedsFlags, []string{"-volumes"}) || out.Reclaimed != 1<<20 {
		t.Errorf("output = %s, want a removed image and a measured volume that is kept", text)
	}
}
