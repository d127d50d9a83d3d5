// This file implements `cluster image push`, `list` and `remove`.

package cmd

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/server/api"
	"github.com/klauspost/compress/zstd"
	"github.com/urfave/cli/v2"
)

func (app *application) imagePush() *cli.Command {
	return app.newCommand(commandSpec{
		name: "push", short: "push an image to the cluster, without a registry", args: "IMAGE", minArgs: 1, maxArgs: 1,
		long: "Jobs in the namespace refer to the image by name: image = \"app:1\". The image is read from the\n" +
			"local Docker Engine, or from a `docker save` archive. Only missing layers are uploaded, and an\n" +
			"interrupted push resumes when you run it again. Two nodes store the image, and other nodes pull\n" +
			"it from them.\n\n" +
			"Pushing to an existing tag replaces the image. Running tasks keep the old one until\n" +
			"`cluster job restart`. To push from another engine, use a pipe:\n\n" +
			"  podman save app:1 | cluster image push -file - app:1",
		example: "cluster image push app:1\ncluster image push -file app.tar app:1\ncluster image push -namespace shop registry.example/shop/web:2.0",
		flags: []cli.Flag{
			&cli.StringFlag{Name: "file", Usage: "read the image from `FILE`, a docker save archive or an OCI layout; - is standard input"},
			&cli.StringFlag{Name: "arch", Usage: "select architecture `ARCH`, such as arm64, from a multi-platform archive"},
			&cli.BoolFlag{Name: "detach", Usage: "do not wait for replication to a second node"},
			jsonFlag(), templateFlag()},
		run: (*cmdContext).pushImage,
	})
}

// imagePushOutput is the output of `image push -json`.
type imagePushOutput struct {
	cluster.PushedImage
	Size, Sent int64 // uncompressed bytes
}

// pushImageArchive pushes the image in an archive under name, and waits for its second replica. file
// "" reads the image from the local Docker Engine. It prints only progress.
func (c *cmdContext) pushImageArchive(client *api.Client, namespace, name, file string) error {
	push := c.newImagePusher(client, namespace)
	stored, err := push.push(name, file, "")
	if err == nil {
		push.waitForReplicas(stored)
	}
	return err
}

func (c *cmdContext) pushImage() error {
	client, err := c.client()
	if err != nil {
		return err
	}
	namespace := c.namespace(cluster.DefaultNamespace)
	push := c.newImagePusher(client, namespace)
	stored, err := push.push(c.Args().First(), c.String("file"), c.String("arch"))
	if err != nil {
		return err
	}
	if !c.Bool("detach") {
		stored = push.waitForReplicas(stored)
	}
	if c.wantsStructured() {
		return c.printStructured(imagePushOutput{*stored, stored.Size(), push.sent})
	}
	name, err := c.nodeNames(client)
	if err != nil {
		return err
	}
	var kept []string
	for _, h := range stored.Holders {
		if h.Whole {
			kept = append(kept, name(h.NodeID))
		}
	}
	c.out.Line("Pushed %s to namespace %q: %s in %s, %s uploaded", c.Args().First(), namespace, termfmt.Bytes(stored.Size()), termfmt.Plural(len(stored.Parts)-1, "layer"), termfmt.Bytes(push.sent))
	c.out.Line("Stored on %s; use it in jobs with image = %q", strings.Join(kept, " and "), c.Args().First())
	for _, job := range push.outdatedJobs {
		c.out.Line("Job %s still runs the previous image: run `%s` to update it", job, c.jobCommand("restart", cluster.JobKey{Namespace: namespace, ID: job}))
	}
	if len(kept) < cluster.ImageCopies && !c.Bool("detach") {
		c.out.Warn("only one node stores the image, so it is lost if that node fails: it is replicated automatically once a second client is ready (see `cluster image list`)")
	}
	return nil
}

// imageSource opens the image to push. given is its name as the user wrote it, and name the full one.
func (c *cmdContext) imageSource(given, name, file, arch string) (*image.Source, error) {
	if file != "" && file != "-" {
		source, err := image.OpenSource(file, name, arch)
		if err != nil {
			return nil, fmt.Errorf("read image from %s: %w", file, err)
		}
		return source, nil
	}
	spool, err := os.CreateTemp("", "cluster-image-*.tar")
	if err != nil {
		return nil, fmt.Errorf("create temporary file for the image: %w: set TMPDIR to use another directory", err)
	}
	defer os.Remove(spool.Name()) // the open file stays readable
	defer spool.Close()
	if file == "-" {
		if _, err := io.Copy(spool, c.stdin()); err != nil {
			return nil, fmt.Errorf("read image from standard input: %w", err)
		}
	} else if err := docker.Save(c.ctx(), given, spool); err != nil {
		return nil, fmt.Errorf("export image %q from the local Docker Engine: %v: check `docker image ls`, or push an archive with -file", given, err) // not wrapped, or it would be reported as an unreachable agent
	}
	source, err := image.OpenSource(spool.Name(), name, arch)
	if err != nil {
		return nil, fmt.Errorf("read image: %w", err)
	}
	return source, nil
}

// imagePusher uploads one image to the cluster.
type imagePusher struct {
	*cmdContext
	client       *api.Client
	namespace    string
	source       *image.Source
	progress     *progressBar
	sent         int64
	outdatedJobs []string // jobs that still run the tag's previous image
}

func (c *cmdContext) newImagePusher(client *api.Client, namespace string) *imagePusher {
	return &imagePusher{cmdContext: c, client: client, namespace: namespace, progress: c.newProgressBar("sent")}
}

// push reads an image from a file, from standard input ("-") or from the local Docker Engine (""), and
// stores it on one node.
func (p *imagePusher) push(name, file, arch string) (*cluster.PushedImage, error) {
	ref, err := image.Parse(name)
	if err != nil {
		return nil, fmt.Errorf("push image: %w", err)
	}
	if err := cluster.CheckImageName(ref.String()); err != nil {
		return nil, fmt.Errorf("%w: use a tag instead of a digest", err)
	}
	if p.source, err = p.imageSource(name, ref.String(), file, arch); err != nil {
		return nil, err
	}
	defer p.source.Close()
	defer p.progress.clear()
	p.source.Image.Name = ref.String()
	return p.run()
}

// run uploads the missing parts until the cluster has stored the image.
func (p *imagePusher) run() (*cluster.PushedImage, error) {
	req := api.ImagePushRequest{Image: p.source.Image}
	const rounds = 5 // the receiving node can change between rounds
	for round := range rounds {
		send := func() (*api.ImagePushResponse, error) { return p.client.PushImage(p.ctx(), p.namespace, req) }
		resp, err := send()
		if round > 0 && err != nil { // do not retry the first request: there may be no agent at all
			resp, err = retryUnavailable(p.ctx(), send)
		}
		if err != nil || resp.Image != nil {
			p.outdatedJobs = resp.Older
			return resp.Image, err
		}
		req.NodeID = resp.NodeID
		for i, part := range p.source.Image.Parts {
			if i >= len(resp.Have) || resp.Have[i] >= part.Size {
				continue
			}
			err := p.uploadPart(resp.NodeID, i, resp.Have[i])
			if cluster.CodeOf(err) == cluster.CodeInvalid { // a retry would be rejected too
				return nil, fmt.Errorf("send image to node %s: %w", resp.NodeName, err)
			}
			if err != nil {
				return nil, fmt.Errorf("send image to node %s: %w: run the command again to resume", resp.NodeName, err)
			}
		}
	}
	return nil, errors.New("push image: the receiving nodes failed repeatedly: check `cluster node status`")
}

// uploadPart uploads part i, starting at the offset from.
func (p *imagePusher) uploadPart(node cluster.ID, i int, from int64) error {
	part := p.source.Image.Parts[i]
	content, err := p.source.Open(i)
	if err != nil {
		return err
	}
	defer content.Close()
	if _, err := io.CopyN(io.Discard, content, from); err != nil {
		return err
	}
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return err
	}
	defer encoder.Close()
	plain, compressed := make([]byte, min(api.MaxImagePiece, part.Size)), []byte(nil)
	for from < part.Size {
		n, err := io.ReadFull(content, plain[:min(int64(len(plain)), part.Size-from)])
		if err != nil {
			return fmt.Errorf("read layer %d: %w", i, err)
		}
		compressed = encoder.EncodeAll(plain[:n], compressed[:0])
		have, err := retryUnavailable(p.ctx(), func() (int64, error) {
			return p.client.PushImagePart(p.ctx(), p.namespace, node, part, from, bytes.NewReader(compressed))
		})
		if err != nil {
			return err
		}
		from, p.sent = from+int64(n), p.sent+int64(n)
		p.progress.update(p.sent, "")
		if have < from {
			return fmt.Errorf("the node lost the partial upload of layer %d", i)
		}
	}
	return nil
}

// waitForReplicas waits for a limited time until a second node has the image, if one was assigned.
// It returns the image's latest state.
func (p *imagePusher) waitForReplicas(stored *cluster.PushedImage) *cluster.PushedImage {
	const (
		assignTimeout = 5 * time.Second // for the servers to assign a second node
		baseTimeout   = time.Minute     // for the copy, plus the same again per GB
	)
	timeout := baseTimeout * time.Duration(1+stored.Size()>>30)
	start := time.Now()
	var index uint64
	for p.ctx().Err() == nil {
		whole := 0
		for _, h := range stored.Holders {
			if h.Whole {
				whole++
			}
		}
		if whole >= cluster.ImageCopies || whole == len(stored.Holders) && time.Since(start) > assignTimeout || time.Since(start) > timeout {
			return stored
		}
		list, meta, err := p.client.Images(p.ctx(), api.Query{Namespace: p.namespace, Index: index, Wait: time.Second})
		if err != nil {
			return stored
		}
		index = meta.Index
		for i := range list {
			if list[i].Name == stored.Name && list[i].ID == stored.ID {
				stored = &list[i]
			}
		}
	}
	return stored
}

func (app *application) imageList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list pushed images and the nodes that store them", example: "cluster image list\ncluster image list -namespace '*'",
		flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			if c.wantsStructured() {
				return c.printAPIObject(client, api.ImagesList.Path, api.Query{})
			}
			list, _, err := client.ImageList(c.ctx(), api.Query{})
			if err != nil {
				return err
			}
			if len(list) == 0 {
				c.out.Line("No images found: push one with `cluster image push app:1`")
				return nil
			}
			name, err := c.nodeNames(client)
			if err != nil {
				return err
			}
			rows := [][]string{{"Image", "Namespace", "Architecture", "Size", "Pushed", "Nodes"}}
			for _, one := range list {
				rows = append(rows, []string{one.ShortName(), one.Namespace, one.Architecture, termfmt.Bytes(one.Size()), c.out.Ago(one.PushTime), formatHolders(&one, name)})
			}
			c.out.Table(rows)
			c.noteImageUsage(client, list)
			if slices.ContainsFunc(list, func(one api.ImageListStub) bool { return !one.Available() }) {
				c.out.Warn("an image that no live node has cannot be pulled, so its tasks may not start: start a node that stores it, or push it again with `cluster image push`")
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

func (app *application) imageRemove() *cli.Command {
	return app.newCommand(commandSpec{
		name: "remove", short: "remove pushed images", args: "IMAGE…", minArgs: 1, maxArgs: -1,
		long: "Running tasks are not affected. Tasks that start later would pull the image from its registry,\n" +
			"so removing an image that a job uses requires -force.",
		example: "cluster image remove app:1\ncluster image remove -namespace shop web:1 web:2",
		flags:   []cli.Flag{&cli.BoolFlag{Name: "force", Usage: "remove the image even if a job uses it"}},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			for _, input := range c.Args().Slice() {
				ref, err := image.Parse(input)
				if err != nil {
					return fmt.Errorf("remove image: %w", err)
				}
				if err := client.DeleteImage(c.ctx(), c.namespace(cluster.DefaultNamespace), ref.String(), c.Bool("force")); err != nil {
					return err
				}
				c.out.Line("Removed %s", input)
			}
			return nil
		},
	})
}
