// Package prunecmd implements `cluster prune`.
package prunecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/server/api"
)

// LayerPruner makes the nodes delete the layers of removed images. It returns the bytes that it has freed,
// also with an error.
type LayerPruner func(*cli.Context, *api.Client) (int64, error)

// Command returns `cluster prune`.
func Command(app *cli.App, pruneLayers LayerPruner) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "prune", Short: "remove the images, project records and volumes that nothing uses",
		Long: "Lists what no job or project of the namespace uses, with sizes, and removes it after you confirm. Stopped\n" +
			"jobs and the stored versions of jobs count as users, so rollbacks keep working. Volumes and old copies\n" +
			"are listed too, but deleted only with their flags. That cannot be undone.\n\n" +
			"With -json it does not ask, and removes nothing without -yes. Exits with 1 if something cannot be removed.",
		Example: "cluster prune -dry-run\ncluster prune\ncluster prune -volumes -old-copies\ncluster prune -namespace '*' -yes -json",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "volumes", Usage: "also delete unused volumes and anonymous volumes, with their data"},
			&cli.BoolFlag{Name: "old-copies", Usage: "also delete the old copies of volumes, which can have writes that no volume has"},
			&cli.BoolFlag{Name: "dry-run", Usage: "only list"},
			projectcli.YesFlag(), cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			return (&pruner{Context: c, client: client, pruneLayers: pruneLayers}).run()
		},
	})
}

// item is an element of pruneOutput.
type item struct {
	api.Unused
	NeedsFlags []string `json:",omitempty"` // it is kept, because these flags are missing
	Removed    bool
	Error      string `json:",omitempty"` // why it was not removed
}

// pruneOutput is the output of `prune -json`.
type pruneOutput struct {
	Items     []*item
	Reclaimed int64 // bytes, as far as they are known
}

// pruner is one run of the command.
type pruner struct {
	*cli.Context
	client      *api.Client
	pruneLayers LayerPruner
	output      pruneOutput
}

// flagOfKind has the flags that the deletion of data needs.
var flagOfKind = map[api.UnusedKind]string{api.UnusedVolume: "volumes", api.UnusedAnonymousVolume: "volumes", api.UnusedOldCopy: "old-copies"}

func (p *pruner) run() error {
	if err := p.list(); err != nil {
		return err
	}
	selected := slices.DeleteFunc(slices.Clone(p.output.Items), func(it *item) bool { return it.Forbidden || len(it.NeedsFlags) > 0 })
	if !p.WantsStructured() {
		p.printItems()
	}
	var err error
	if len(selected) > 0 && !p.Bool("dry-run") && (p.Bool("yes") || !p.WantsStructured()) {
		if err := projectcli.Ask(p.Context, question(selected)); err != nil {
			return err
		}
		err = p.removeAll(selected)
	}
	if p.WantsStructured() {
		return errors.Join(err, p.PrintStructured(p.output))
	}
	return err
}

const (
	// measureTimeout limits the wait for the sizes of all volumes, which are only for display.
	measureTimeout      = time.Minute
	maxParallelMeasures = 4
)

func (p *pruner) list() error {
	all, _, err := p.client.Unused(p.Ctx(), api.Query{})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(p.Ctx(), measureTimeout)
	defer cancel()
	var group errgroup.Group
	group.SetLimit(maxParallelMeasures)
	p.output.Items = []*item{}
	for _, unused := range all {
		it := &item{Unused: unused}
		for _, kind := range append([]api.UnusedKind{it.Kind}, it.Requires...) {
			if flag := flagOfKind[kind]; flag != "" && !p.Bool(flag) && !slices.Contains(it.NeedsFlags, "-"+flag) {
				it.NeedsFlags = append(it.NeedsFlags, "-"+flag)
			}
		}
		if p.output.Items = append(p.output.Items, it); it.Size == nil && !it.ID.IsZero() {
			group.Go(func() error {
				if size, err := p.client.VolumeSize(ctx, it.Namespace, it.NodeID, it.ID); err == nil {
					it.Size = &size
				}
				return nil
			})
		}
	}
	group.Wait()
	return p.Ctx().Err()
}

func kindName(kind api.UnusedKind) string { return strings.ReplaceAll(string(kind), "-", " ") }

func (p *pruner) printItems() {
	if len(p.output.Items) == 0 {
		p.Out.Line("Nothing to prune. To free the build cache and pulled images, run `cluster image prune -all`")
		return
	}
	rows := [][]string{{"Kind", "Name", "Namespace", "Node", "Size", "Action"}}
	for _, it := range p.output.Items {
		size, action := "-", "remove"
		if it.Size != nil {
			size = termfmt.Bytes(*it.Size)
		} else if !it.ID.IsZero() {
			size = "unknown"
		}
		if it.Forbidden {
			action = "keep: no permission"
		} else if len(it.NeedsFlags) > 0 {
			action = "keep: needs " + strings.Join(it.NeedsFlags, " ")
		}
		rows = append(rows, []string{kindName(it.Kind), it.Name, it.Namespace, cmp.Or(it.NodeName, "-"), size, action})
	}
	p.Out.Table(rows)
}

func question(selected []*item) string {
	var counts []string
	data := ""
	for _, kind := range removalOrder {
		n := len(ofKind(selected, kind))
		switch {
		case n == 0:
			continue
		case n > 1 && kind == api.UnusedOldCopy:
			counts = append(counts, fmt.Sprintf("%d old copies", n))
		default:
			counts = append(counts, termfmt.Plural(n, kindName(kind)))
		}
		if flagOfKind[kind] != "" {
			data = ", with all their data"
		}
	}
	return "Remove " + strings.Join(counts, ", ") + data + "?"
}

func ofKind(all []*item, kind api.UnusedKind) []*item {
	return slices.DeleteFunc(slices.Clone(all), func(it *item) bool { return it.Kind != kind })
}
