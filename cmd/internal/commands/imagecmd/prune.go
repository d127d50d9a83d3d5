// This file implements `cluster image prune` and `cluster image usage`.

package imagecmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

func imagePrune(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "prune", Short: "free the disk space of unused image data on all nodes",
		Long: "Removes the layers and the build cache of replaced and removed images, in all namespaces. It keeps\n" +
			"the images in `cluster image list`, and all data that a task, build, pull or push is using, so it\n" +
			"does not ask for confirmation. The images of Docker Engine are not affected. To remove listed\n" +
			"images that nothing uses, run `cluster prune`.\n\n" +
			"Requires write access to nodes. Exits with 1 if a node cannot be pruned, unless that node is down.",
		Example: "cluster image prune\ncluster image prune -all -node worker-1\ncluster image prune -json",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "also remove the whole build cache, and pulled images that no task uses"},
			&cli.StringFlag{Name: "node", Usage: "prune only `NODE`"},
			&cli.BoolFlag{Name: "force", Aliases: []string{"f", "yes", "y"}, Usage: "no effect", Hidden: true}, // for scripts written for Docker
			&cli.BoolFlag{Name: "af", Aliases: []string{"fa"}, Usage: "same as -all", Hidden: true},
			cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: pruneImages,
	})
}

func imageUsage(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "usage", Aliases: []string{"df"}, Short: "show the disk space of images and build caches on each node",
		Long: "Stored is the compressed layers of pushed and built images, and Unreferenced those of replaced and\n" +
			"removed images. Unpacked is the images of tasks and the base images of builds. The images of Docker\n" +
			"Engine are not included. To free space, run `cluster image prune`.",
		Example:       "cluster image usage\ncluster image usage -node worker-1 -json",
		Flags:         []cli.Flag{&cli.StringFlag{Name: "node", Usage: "show only `NODE`"}, cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: showImageUsage,
	})
}

// imageNodeOutput is one node in the output of `image prune -json` and `image usage -json`. It has
// the command's result, or an error.
type imageNodeOutput struct {
	NodeID   cluster.ID
	NodeName string
	*api.ImageUsage
	*api.ImagePruneResponse
	Error string `json:",omitempty"`

	err error // nil for a node that is down
}

// imagePruneOutput is the output of `image prune -json`.
type imagePruneOutput struct {
	Reclaimed int64 // bytes
	Nodes     []imageNodeOutput
}

// maxParallelImageNodes limits the nodes that are queried at a time.
const maxParallelImageNodes = 16

// onImageNodes calls request concurrently for the node of -node, or else for all nodes that are up.
func onImageNodes(c *cli.Context, client *api.Client, request func(*imageNodeOutput) error) ([]imageNodeOutput, error) {
	nodes, _, err := client.Nodes(c.Ctx(), api.Query{})
	if err != nil {
		return nil, err
	}
	if c.IsSet("node") {
		id, err := resolve.NodeID(c, client, c.String("node"))
		if err != nil {
			return nil, err
		}
		nodes = slices.DeleteFunc(nodes, func(n api.NodeListStub) bool { return n.ID != id })
	}
	lists.Sort(nodes, func(a, b api.NodeListStub) int { return strings.Compare(a.Name, b.Name) })
	results := make([]imageNodeOutput, len(nodes))
	var group errgroup.Group
	group.SetLimit(maxParallelImageNodes)
	for i, n := range nodes {
		group.Go(func() error {
			result := imageNodeOutput{NodeID: n.ID, NodeName: n.Name}
			if n.Status == cluster.NodeStatusDown && !c.IsSet("node") {
				result.Error = "the node is down"
			} else if err := request(&result); err != nil {
				result = imageNodeOutput{NodeID: n.ID, NodeName: n.Name, Error: err.Error(), err: err}
			}
			results[i] = result
			return nil
		})
	}
	group.Wait()
	if len(results) > 0 && !slices.ContainsFunc(results, func(n imageNodeOutput) bool { return cluster.CodeOf(n.err) != cluster.CodeForbidden }) {
		return nil, results[0].err
	}
	return results, nil
}

// reportImageNodeErrors warns of each node without a result, and returns an error if one has failed.
func reportImageNodeErrors(c *cli.Context, action string, nodes []imageNodeOutput) error {
	failed := 0
	for _, n := range nodes {
		if n.Error != "" {
			c.Out.Warn("cannot %s on node %s: %s", action, n.NodeName, n.Error)
		}
		if n.err != nil {
			failed++
		}
	}
	if failed > 0 {
		return fmt.Errorf("%s: %d of %s failed", action, failed, termfmt.Plural(len(nodes), "node"))
	}
	return nil
}

func pruneNodes(c *cli.Context, client *api.Client, all bool) (out imagePruneOutput, err error) {
	out.Nodes, err = onImageNodes(c, client, func(n *imageNodeOutput) error {
		response, err := client.PruneImages(c.Ctx(), n.NodeID, all)
		n.ImagePruneResponse = &response
		return err
	})
	for _, n := range out.Nodes {
		if n.Error == "" {
			out.Reclaimed += n.Reclaimed
		}
	}
	return out, err
}

// PruneLayers does what `cluster image prune` does, and prints only warnings. It returns the freed bytes.
func PruneLayers(c *cli.Context, client *api.Client) (int64, error) {
	out, err := pruneNodes(c, client, false)
	return out.Reclaimed, errors.Join(err, reportImageNodeErrors(c, "prune images", out.Nodes))
}

func pruneImages(c *cli.Context, client *api.Client) error {
	out, err := pruneNodes(c, client, c.Bool("all") || c.Bool("af"))
	if err != nil {
		return err
	}
	rows := [][]string{{"Node", "Reclaimed"}}
	for _, n := range out.Nodes {
		if n.Error == "" {
			rows = append(rows, []string{n.NodeName, termfmt.Bytes(n.Reclaimed)})
		}
	}
	if c.WantsStructured() {
		err = c.PrintStructured(out)
	} else {
		c.Out.Table(rows)
		c.Out.Line("Total reclaimed space: %s", termfmt.Bytes(out.Reclaimed))
	}
	return errors.Join(err, reportImageNodeErrors(c, "prune images", out.Nodes))
}

func showImageUsage(c *cli.Context, client *api.Client) error {
	nodes, err := onImageNodes(c, client, func(n *imageNodeOutput) error {
		usage, err := client.ImageUsage(c.Ctx(), n.NodeID)
		n.ImageUsage = &usage
		return err
	})
	if err != nil {
		return err
	}
	rows := [][]string{{"Node", "Stored", "Unreferenced", "Unpacked", "Build Cache", "Total", "Disk Free"}}
	for _, n := range nodes {
		if n.Error == "" {
			rows = append(rows, []string{n.NodeName, termfmt.Bytes(n.Stored), termfmt.Bytes(n.Unreferenced), termfmt.Bytes(n.Unpacked),
				termfmt.Bytes(n.BuildCache), termfmt.Bytes(n.Total()), termfmt.Bytes(n.DiskFree)})
		}
	}
	if c.WantsStructured() {
		err = c.PrintStructured(nodes)
	} else {
		c.Out.Table(rows)
	}
	return errors.Join(err, reportImageNodeErrors(c, "read the image usage", nodes))
}

// noteImageUsage prints the disk usage of the nodes that store the images, on standard error so that
// scripts can parse the list. It leaves out nodes that are slow, or that the caller may not read.
func noteImageUsage(c *cli.Context, client *api.Client, images []api.ImageListStub) {
	ctx, cancel := context.WithTimeout(c.Ctx(), time.Second)
	defer cancel()
	var total, unreferenced int64
	nodes, seen := 0, map[cluster.ID]bool{}
	for _, img := range images {
		for _, h := range img.Holders {
			if seen[h.NodeID] || slices.Contains(img.DownHolders, h.NodeID) {
				continue
			}
			seen[h.NodeID] = true
			if usage, err := client.ImageUsage(ctx, h.NodeID); err == nil {
				nodes, total, unreferenced = nodes+1, total+usage.Total(), unreferenced+usage.Unreferenced
			} else if cluster.CodeOf(err) == cluster.CodeForbidden {
				return
			}
		}
	}
	if nodes > 0 {
		fmt.Fprintf(c.App.Stderr, "\nImages and build caches take %s on %s (%s unreferenced): see `cluster image usage` and `cluster image prune`\n",
			termfmt.Bytes(total), termfmt.Plural(nodes, "node"), termfmt.Bytes(unreferenced))
	}
}
