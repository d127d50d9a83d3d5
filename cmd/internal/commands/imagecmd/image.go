// This file implements `cluster image push`, `list` and `remove`.

package imagecmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/server/api"
)

func imagePush(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "push", Short: "push an image to the cluster, without a registry", Args: "IMAGE", MinArgs: 1, MaxArgs: 1,
		Long: "Jobs in the namespace refer to the image by name: image = \"app:1\". The image is read from the\n" +
			"local Docker Engine, or from a `docker save` archive. Only missing layers are uploaded, and an\n" +
			"interrupted push resumes when you run it again. Two nodes store the image, and other nodes pull\n" +
			"it from them.\n\n" +
			"Pushing to an existing tag replaces the image. Running tasks keep the old one until\n" +
			"`cluster job restart`. To push from another engine, use a pipe:\n\n" +
			"  podman save app:1 | cluster image push -file - app:1",
		Example: "cluster image push app:1\ncluster image push -file app.tar app:1\ncluster image push -namespace shop registry.example/shop/web:2.0",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "file", Usage: "read the image from `FILE`, a docker save archive or an OCI layout; - is standard input"},
			&cli.StringFlag{Name: "arch", Usage: "select architecture `ARCH`, such as arm64, from a multi-platform archive"},
			&cli.BoolFlag{Name: "detach", Usage: "do not wait for replication to a second node"},
			cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: pushImage,
	})
}

// imagePushOutput is the output of `image push -json`.
type imagePushOutput struct {
	cluster.PushedImage
	Size, Sent int64 // uncompressed bytes
}

func pushImage(c *cli.Context, client *api.Client) error {
	namespace := c.Namespace(cluster.DefaultNamespace)
	push := transfer.NewImagePusher(c, client, namespace)
	stored, err := push.Push(c.Args().First(), c.String("file"), c.String("arch"))
	if err != nil {
		return err
	}
	if push.RemovedTag != "" {
		warnOfRemovedTag(c, push.RemovedTag)
	}
	if !c.Bool("detach") {
		stored = push.WaitForReplicas(stored)
	}
	if c.WantsStructured() {
		return c.PrintStructured(imagePushOutput{*stored, stored.Size(), push.Sent})
	}
	name, err := resolve.NodeNames(c, client)
	if err != nil {
		return err
	}
	var kept []string
	for _, h := range stored.Holders {
		if h.Whole {
			kept = append(kept, name(h.NodeID))
		}
	}
	c.Out.Line("Pushed %s to namespace %q: %s in %s, %s uploaded", c.Args().First(), namespace, termfmt.Bytes(stored.Size()), termfmt.Plural(len(stored.Parts)-1, "layer"), termfmt.Bytes(push.Sent))
	c.Out.Line("Stored on %s; use it in jobs with image = %q", strings.Join(kept, " and "), c.Args().First())
	for _, job := range push.OutdatedJobs {
		c.Out.Line("Job %s still runs the previous image: run `%s` to update it", job, c.JobCommand("restart", cluster.JobKey{Namespace: namespace, ID: job}))
	}
	if len(kept) < cluster.ImageCopies && !c.Bool("detach") {
		c.Out.Warn("only one node stores the image, so it is lost if that node fails: it is replicated automatically once a second client is ready (see `cluster image list`)")
	}
	return nil
}

func warnOfRemovedTag(c *cli.Context, name string) {
	c.Out.Warn("the repository has reached its limit of tags, so its oldest unused tag %s was removed", name)
}

func imageList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list pushed images and the nodes that store them", Example: "cluster image list\ncluster image list -namespace '*'",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.ImagesList.Path, api.Query{})
			}
			list, _, err := client.ImageList(c.Ctx(), api.Query{})
			if err != nil {
				return err
			}
			if len(list) == 0 {
				c.Out.Line("No images found: push one with `cluster image push app:1`")
				return nil
			}
			name, err := resolve.NodeNames(c, client)
			if err != nil {
				return err
			}
			rows := [][]string{{"Image", "Namespace", "Architecture", "Size", "Pushed", "Nodes"}}
			for _, one := range list {
				rows = append(rows, []string{one.ShortName(), one.Namespace, one.Architecture, termfmt.Bytes(one.Size()), c.Out.Ago(one.PushTime), formatHolders(&one, name)})
			}
			c.Out.Table(rows)
			noteImageUsage(c, client, list)
			if slices.ContainsFunc(list, func(one api.ImageListStub) bool { return !one.Available() }) {
				c.Out.Warn("an image that no live node has cannot be pulled, so its tasks may not start: start a node that stores it, or push it again with `cluster image push`")
			}
			return nil
		},
	})
}

// formatHolders lists the nodes that store the image, and notes if none of them can serve it.
func formatHolders(img *api.ImageListStub, name func(cluster.ID) string) string {
	var kept []string
	for _, h := range img.Holders {
		switch {
		case slices.Contains(img.DownHolders, h.NodeID):
			kept = append(kept, name(h.NodeID)+" (down)")
		case h.Whole:
			kept = append(kept, name(h.NodeID))
		default:
			kept = append(kept, name(h.NodeID)+" (copying)")
		}
	}
	switch {
	case len(kept) == 0:
		return "no live node: push it again"
	case !img.Available():
		return "no live node: " + strings.Join(kept, ", ")
	}
	return strings.Join(kept, ", ")
}

func imageRemove(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "remove", Short: "remove pushed images", Args: "IMAGE…", MinArgs: 1, MaxArgs: -1,
		Long: "Running tasks are not affected. Tasks that start later would pull the image from its registry,\n" +
			"so removing an image that a job uses requires -force.",
		Example: "cluster image remove app:1\ncluster image remove -namespace shop web:1 web:2",
		Flags:   []cli.Flag{&cli.BoolFlag{Name: "force", Usage: "remove the image even if a job uses it"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			for _, input := range c.Args().Slice() {
				ref, err := image.Parse(input)
				if err != nil {
					return fmt.Errorf("remove image: %w", err)
				}
				if err := client.DeleteImage(c.Ctx(), c.Namespace(cluster.DefaultNamespace), ref.String(), c.Bool("force")); err != nil {
					return err
				}
				c.Out.Line("Removed %s", input)
			}
			return nil
		},
	})
}
