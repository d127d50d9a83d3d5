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

	"github.com/klauspost/compress/zstd"
	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/server/api"
)

func (p *program) imagePush() *cli.Command {
	return p.command(verb{
		name: "push", short: "give the cluster an image, so that its nodes need no registry for it", args: "IMAGE", min: 1, max: 1,
		long: "Jobs of the namespace use it by its name: image = \"app:1\". It is taken from this machine's Docker engine, or from a file as `docker save` makes it. Only\n" +
			"layers that are not there yet are sent; after an interruption the same command goes on where it was. Two nodes keep the image, and others take it\n" +
			"from them. An image that is pushed again under a tag replaces the one before: what runs goes on with that until `cluster job restart`. Other engines' images come through a\n" +
			"pipe: podman save app:1 | cluster image push -file - app:1",
		example: "cluster image push app:1\ncluster image push -file app.tar app:1\ncluster image push -namespace shop registry.example/shop/web:2.0",
		flags: []cli.Flag{
			&cli.StringFlag{Name: "file", Usage: "take the image from this `FILE`, an archive of `docker save` or an OCI layout; - is standard input"},
			&cli.StringFlag{Name: "arch", Usage: "of a file with images for several kinds of machines take the one for `ARCH`, such as arm64"},
			&cli.BoolFlag{Name: "detach", Usage: "do not wait until a second node has it"},
			jsonFlag(), templateFlag()},
		run: (*call).pushImage,
	})
}

// pushedImage is what -json says of a push.
type pushedImage struct {
	cluster.PushedImage
	Size, Sent int64 // bytes, unpacked
}

func (c *call) pushImage() error {
	ref, err := image.Parse(c.Args().First())
	if err != nil {
		return fmt.Errorf("push image: %w", err)
	}
	if err := cluster.CheckImageName(ref.String()); err != nil {
		return fmt.Errorf("%w: give it a tag in place of a digest", err)
	}
	client, err := c.client()
	if err != nil {
		return err
	}
	namespace := c.namespace(cluster.DefaultNamespace)
	source, err := c.imageSource(ref.String())
	if err != nil {
		return err
	}
	defer source.Close()
	push := pushing{call: c, client: client, namespace: namespace, source: source, gauge: c.newGauge("sent")}
	source.Image.Name = ref.String()
	stored, err := push.run()
	push.gauge.end()
	if err != nil {
		return err
	}
	if !c.Bool("detach") {
		stored = push.awaitCopies(stored)
	}
	if c.asObject() {
		return c.object(pushedImage{*stored, stored.Size(), push.sent})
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
	c.out.line("Pushed %s for namespace %q: %s in %s, of which %s were sent", c.Args().First(), namespace, bytesOf(stored.Size()), counted(len(stored.Parts)-1, "layer"), bytesOf(push.sent))
	c.out.line("Kept by %s; jobs use it with image = %q", strings.Join(kept, " and "), c.Args().First())
	for _, job := range push.older {
		c.out.line("Job %s runs what it had before: `%s` gives it this image", job, c.jobCommand("restart", cluster.JobKey{Namespace: namespace, ID: job}))
	}
	if len(kept) < cluster.ImageCopies && !c.Bool("detach") {
		c.out.warn("only one node has the image, and with it the image would be lost: a second client that is ready gets a copy by itself, which `cluster image list` shows")
	}
	return nil
}

// imageSource opens the image that is to be pushed.
func (c *call) imageSource(name string) (*image.Source, error) {
	file := c.String("file")
	if file != "" && file != "-" {
		source, err := image.OpenSource(file, name, c.String("arch"))
		if err != nil {
			return nil, fmt.Errorf("read image of %s: %w", file, err)
		}
		return source, nil
	}
	spool, err := os.CreateTemp("", "cluster-image-*.tar")
	if err != nil {
		return nil, fmt.Errorf("keep the image for a moment: %w: TMPDIR says where", err)
	}
	defer os.Remove(spool.Name()) // what is open stays readable
	defer spool.Close()
	if file == "-" {
		if _, err := io.Copy(spool, c.input()); err != nil {
			return nil, fmt.Errorf("read image of standard input: %w", err)
		}
	} else if err := docker.Save(c.ctx(), c.Args().First(), spool); err != nil {
		return nil, fmt.Errorf("take image %q from this machine's Docker engine: %v: `docker image ls` shows what that has, and -file pushes an archive", c.Args().First(), err) // not wrapped: it is not the agent that is away
	}
	source, err := image.OpenSource(spool.Name(), name, c.String("arch"))
	if err != nil {
		return nil, fmt.Errorf("read image: %w", err)
	}
	return source, nil
}

// pushing is an image on its way to the cluster.
type pushing struct {
	*call
	client    *api.Client
	namespace string
	source    *image.Source
	gauge     *gauge
	sent      int64
	older     []string // jobs that go on with what the name meant before
}

// run sends what is missing until the cluster keeps the image.
func (p *pushing) run() (*cluster.PushedImage, error) {
	say := api.ImagePushRequest{Image: p.source.Image}
	const rounds = 5 // nodes may come and go meanwhile
	for round := range rounds {
		ask := func() (*api.ImagePushResponse, error) { return p.client.PushImage(p.ctx(), p.namespace, say) }
		answer, err := ask()
		if round > 0 && err != nil { // before, nobody may be there at all
			answer, err = retried(p.ctx(), ask)
		}
		if err != nil || answer.Image != nil {
			p.older = answer.Older
			return answer.Image, err
		}
		say.NodeID = answer.NodeID
		for i, part := range p.source.Image.Parts {
			if i >= len(answer.Have) || answer.Have[i] >= part.Size {
				continue
			}
			err := p.send(answer.NodeID, i, answer.Have[i])
			if cluster.CodeOf(err) == cluster.CodeInvalid { // the same again would be refused again
				return nil, fmt.Errorf("send image to node %s: %w", answer.NodeName, err)
			}
			if err != nil {
				return nil, fmt.Errorf("send image to node %s: %w: run the same command again, it goes on where this one ended", answer.NodeName, err)
			}
		}
	}
	return nil, errors.New("push image: the nodes that took it were lost again and again: `cluster node status` shows them")
}

// send sends the rest of a part.
func (p *pushing) send(node cluster.ID, i int, from int64) error {
	part := p.source.Image.Parts[i]
	content, err := p.source.Open(i)
	if err != nil {
		return err
	}
	defer content.Close()
	if _, err := io.CopyN(io.Discard, content, from); err != nil {
		return err
	}
	packer, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return err
	}
	defer packer.Close()
	plain, packed := make([]byte, min(api.MaxImagePiece, part.Size)), []byte(nil)
	for from < part.Size {
		n, err := io.ReadFull(content, plain[:min(int64(len(plain)), part.Size-from)])
		if err != nil {
			return fmt.Errorf("read layer %d: %w", i, err)
		}
		packed = packer.EncodeAll(plain[:n], packed[:0])
		have, err := retried(p.ctx(), func() (int64, error) {
			return p.client.PushImagePart(p.ctx(), p.namespace, node, part, from, bytes.NewReader(packed))
		})
		if err != nil {
			return err
		}
		from, p.sent = from+int64(n), p.sent+int64(n)
		p.gauge.show(p.sent, "")
		if have < from {
			return fmt.Errorf("the node has forgotten what it had of layer %d", i)
		}
	}
	return nil
}

// awaitCopies waits for a while until a second node has the image, if one is to: it is the image as it is kept then.
func (p *pushing) awaitCopies(stored *cluster.PushedImage) *cluster.PushedImage {
	const (
		soon  = 5 * time.Second // by then the servers have said who
		least = time.Minute     // for the copy, and as long again for each GB
	)
	patience := least * time.Duration(1+stored.Size()>>30)
	began := time.Now()
	var index uint64
	for p.ctx().Err() == nil {
		whole := 0
		for _, h := range stored.Holders {
			if h.Whole {
				whole++
			}
		}
		if whole >= cluster.ImageCopies || whole == len(stored.Holders) && time.Since(began) > soon || time.Since(began) > patience {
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

func (p *program) imageList() *cli.Command {
	return p.command(verb{
		name: "list", short: "list the images that were pushed, and who keeps them", example: "cluster image list\ncluster image list -namespace '*'",
		flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *call) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			if c.asObject() {
				return c.printObject(client, api.ImagesList.Path, api.Query{})
			}
			list, _, err := client.ImageList(c.ctx(), api.Query{})
			if err != nil {
				return err
			}
			if len(list) == 0 {
				c.out.line("No images found: `cluster image push app:1` gives the cluster one")
				return nil
			}
			name, err := c.nodeNames(client)
			if err != nil {
				return err
			}
			rows := [][]string{{"Image", "Namespace", "For", "Size", "Pushed", "Kept by"}}
			for _, one := range list {
				rows = append(rows, []string{one.ShortName(), one.Namespace, one.Architecture, bytesOf(one.Size()), c.out.ago(one.PushTime), holdersText(&one, name)})
			}
			c.out.table(rows)
			if slices.ContainsFunc(list, func(one api.ImageListStub) bool { return !one.Available() }) {
				c.out.warn("an image that no live node has cannot be pulled, so its tasks may not start: start a node that keeps it, or push it again with `cluster image push`")
			}
			return nil
		},
	})
}

// holdersText lists the nodes that keep the image, and says if none of them can provide it.
func holdersText(img *api.ImageListStub, name func(cluster.ID) string) string {
	var kept []string
	for _, h := range img.Holders {
		switch {
		case slices.Contains(img.DownHolders, h.NodeID):
			kept = append(kept, name(h.NodeID)+" (down)")
		case h.Whole:
			kept = append(kept, name(h.NodeID))
		default:
			kept = append(kept, name(h.NodeID)+" (on its way)")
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

func (p *program) imageRemove() *cli.Command {
	return p.command(verb{
		name: "remove", short: "forget images that were pushed", args: "IMAGE…", min: 1, max: -1,
		long:    "What runs goes on. Tasks that start later look for the image at its registry: one that a job uses is therefore kept, unless -force is given.",
		example: "cluster image remove app:1\ncluster image remove -namespace shop web:1 web:2",
		flags:   []cli.Flag{&cli.BoolFlag{Name: "force", Usage: "remove it though a job uses it"}},
		run: func(c *call) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			for _, typed := range c.Args().Slice() {
				ref, err := image.Parse(typed)
				if err != nil {
					return fmt.Errorf("remove image: %w", err)
				}
				if err := client.DeleteImage(c.ctx(), c.namespace(cluster.DefaultNamespace), ref.String(), c.Bool("force")); err != nil {
					return err
				}
				c.out.line("Removed %s", typed)
			}
			return nil
		},
	})
}
