// This file chooses whether a project's paths stay in place, and prints those that do.

package composecmd

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/internal/text/bytesize"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

func pathFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "paths", Usage: "keep the sources of bind mounts on this node, or copy them into the cluster: `in-place|copy`"},
		&cli.StringSliceFlag{Name: "to-volume", KeepSpace: true, Usage: "copy `PATH`, which is in place, into a volume, and use that from now on (repeatable)"},
		&cli.StringFlag{Name: "replicated", Usage: "make the volumes of --to-volume replicated ones of `SIZE`"},
	}
}

// localNode returns the node of the agent if it is this host, and zero otherwise.
func (p *composeProject) localNode() cluster.ID {
	if p.client == nil || !isLocalAddress(p.Address()) {
		return cluster.ID{}
	}
	self, err := p.client.AgentSelf(p.Ctx())
	if err != nil {
		return cluster.ID{}
	}
	id, _ := cluster.ParseID(self.Stats["client"]["node_id"])
	node, _, err := p.client.Node(p.Ctx(), id, api.Query{})
	if hostname, _ := os.Hostname(); err != nil || node.Attributes["unique.hostname"] != hostname { // an SSH tunnel
		return cluster.ID{}
	}
	return id
}

func isLocalAddress(address string) bool {
	if !strings.Contains(address, "://") {
		address = "http://" + address
	}
	u, err := url.Parse(address)
	return err == nil && (u.Scheme == "unix" || u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback())
}

// choosePaths applies the flags. Without any, it asks in a project's first deployment at a terminal.
func (p *composeProject) choosePaths(t *composefile.Translator) error {
	if t.Paths = p.String("paths"); t.Paths != "" && t.Paths != compose.PathsInPlace && t.Paths != compose.PathsCopied {
		return fmt.Errorf("read flag --paths %q: expected %s or %s", cli.TruncateInput(t.Paths), compose.PathsInPlace, compose.PathsCopied)
	}
	if t.Paths == compose.PathsInPlace && t.PathsAsVolumes {
		return errors.New("--paths in-place and --paths-as-volumes contradict each other: omit one")
	}
	if err := p.chooseConversions(t); err != nil {
		return err
	}
	record := p.engine.Record()
	settings, _ := p.source.Extensions["x-cluster"].(map[string]any)
	chosen := t.Paths != "" || t.PathsAsVolumes || settings["paths"] != nil || p.IsSet("node") || record.Dir != "" || len(p.engine.JobIDs()) > 0
	if _, terminal := p.App.Terminal(); chosen || !terminal || t.LocalNode.IsZero() || p.Bool("yes") || p.Bool("dry-run") {
		return nil
	}
	trial := *t
	trial.Paths = compose.PathsInPlace
	sources := pathsInPlace(trial.Translate(record).Record, func(string) bool { return true })
	if len(sources) == 0 {
		return nil
	}
	p.Out.Line("The project mounts %s.", strings.Join(sources, ", "))
	p.Out.Line("  In place, containers use these very files, as with Docker, and their services always run on this node.")
	p.Out.Line("  Other jobs in the namespace can then mount these directories, and the directory around each file.")
	p.Out.Line("  Otherwise relative paths are copied into the cluster, and containers do not write to them.")
	if p.Confirm("Keep them in place?") {
		t.Paths = compose.PathsInPlace
	}
	return p.Ctx().Err()
}

func (p *composeProject) chooseConversions(t *composefile.Translator) error {
	var replication *project.Replication
	if p.IsSet("replicated") {
		size, ok := bytesize.Parse(p.String("replicated"))
		if !ok || size <= 0 || !p.IsSet("to-volume") {
			return fmt.Errorf("read flag --replicated %q: expected a size such as 20GB, and --to-volume", cli.TruncateInput(p.String("replicated")))
		}
		replication = &project.Replication{ReplicationSpec: cluster.ReplicationSpec{Replicas: 2}, Size: size}
	}
	t.ToVolumes = map[string]*project.Replication{}
	for _, name := range p.StringSlice("to-volume") {
		source := path.Clean(filepath.ToSlash(name))
		for recorded := range p.engine.Record().Paths { // the shell expands ~
			if p.files.Path(recorded) == p.files.Path(source) {
				source = recorded
			}
		}
		t.ToVolumes[source] = replication
	}
	return nil
}

// pathsInPlace returns the paths whose volumes match, as users write them.
func pathsInPlace(record project.Record, matches func(volume string) bool) (sources []string) {
	for _, source := range slices.Sorted(maps.Keys(record.Paths)) {
		if decided := record.Paths[source]; decided.Storage == project.InPlace && matches(decided.Volume) {
			sources = append(sources, project.DisplayPath(source))
		}
	}
	return sources
}

func (p *composeProject) printNewDirectory(plan *project.Plan, v project.VolumeStep) {
	sources := pathsInPlace(plan.Record, func(volume string) bool { return volume == v.Name })
	p.Out.Line("In place on node %s, without failover: %s (volume %s is %s)", v.NodeName, strings.Join(sources, ", "), v.Name, v.HostPath)
}
