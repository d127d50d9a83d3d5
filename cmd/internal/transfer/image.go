package transfer

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// PushImageArchive pushes the image in an archive under name, and waits for its second replica. file
// "" reads the image from the local Docker Engine. It prints only progress.
func PushImageArchive(c *cli.Context, client *api.Client, namespace, name, file string) error {
	push := NewImagePusher(c, client, namespace)
	stored, err := push.Push(name, file, "")
	if err == nil {
		push.WaitForReplicas(stored)
	}
	return err
}

// imageSource opens the image to push. given is its name as the user wrote it, and name the full one.
func imageSource(c *cli.Context, given, name, file, arch string) (*image.Source, error) {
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
		if _, err := io.Copy(spool, c.Stdin()); err != nil {
			return nil, fmt.Errorf("read image from standard input: %w", err)
		}
	} else if err := docker.Save(c.Ctx(), given, spool); err != nil {
		return nil, fmt.Errorf("export image %q from the local Docker Engine: %v: check `docker image ls`, or push an archive with -file", given, err) // not wrapped, or it would be reported as an unreachable agent
	}
	source, err := image.OpenSource(spool.Name(), name, arch)
	if err != nil {
		return nil, fmt.Errorf("read image: %w", err)
	}
	return source, nil
}

// ImagePusher uploads one image to the cluster.
type ImagePusher struct {
	*cli.Context
	client       *api.Client
	namespace    string
	source       *image.Source
	progress     *ProgressBar
	Sent         int64
	OutdatedJobs []string // jobs that still run the tag's previous image
	RemovedTag   string   // the unused tag that has made room for this one, or ""
}

// NewImagePusher returns a pusher for one image.
func NewImagePusher(c *cli.Context, client *api.Client, namespace string) *ImagePusher {
	return &ImagePusher{Context: c, client: client, namespace: namespace, progress: NewProgressBar(c, "sent")}
}

// Push reads an image from a file, from standard input ("-") or from the local Docker Engine (""), and
// stores it on one node.
func (p *ImagePusher) Push(name, file, arch string) (*cluster.PushedImage, error) {
	ref, err := image.Parse(name)
	if err != nil {
		return nil, fmt.Errorf("push image: %w", err)
	}
	if err := cluster.CheckImageName(ref.String()); err != nil {
		return nil, fmt.Errorf("%w: use a tag instead of a digest", err)
	}
	if p.source, err = imageSource(p.Context, name, ref.String(), file, arch); err != nil {
		return nil, err
	}
	defer p.source.Close()
	defer p.progress.Clear()
	p.source.Image.Name = ref.String()
	return p.run()
}

// run uploads the missing parts until the cluster has stored the image.
func (p *ImagePusher) run() (*cluster.PushedImage, error) {
	req := api.ImagePushRequest{Image: p.source.Image}
	const rounds = 5 // the receiving node can change between rounds
	for round := range rounds {
		send := func() (*api.ImagePushResponse, error) { return p.client.PushImage(p.Ctx(), p.namespace, req) }
		resp, err := send()
		if round > 0 && err != nil { // do not retry the first request: there may be no agent at all
			resp, err = cli.RetryUnavailable(p.Ctx(), send)
		}
		if err != nil || resp.Image != nil {
			p.OutdatedJobs, p.RemovedTag = resp.Older, resp.Removed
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
func (p *ImagePusher) uploadPart(node cluster.ID, i int, from int64) error {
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
		have, err := cli.RetryUnavailable(p.Ctx(), func() (int64, error) {
			return p.client.PushImagePart(p.Ctx(), p.namespace, node, part, from, bytes.NewReader(compressed))
		})
		if err != nil {
			return err
		}
		from, p.Sent = from+int64(n), p.Sent+int64(n)
		p.progress.Update(p.Sent, "")
		if have < from {
			return fmt.Errorf("the node lost the partial upload of layer %d", i)
		}
	}
	return nil
}

// WaitForReplicas waits for a limited time until a second node has the image, if one was assigned.
// It returns the image's latest state.
func (p *ImagePusher) WaitForReplicas(stored *cluster.PushedImage) *cluster.PushedImage {
	const (
		assignTimeout = 5 * time.Second // for the servers to assign a second node
		baseTimeout   = time.Minute     // for the copy, plus the same again per GB
	)
	timeout := baseTimeout * time.Duration(1+stored.Size()>>30)
	start := time.Now()
	var index uint64
	for p.Ctx().Err() == nil {
		whole := lists.Count(stored.Holders, func(h cluster.ImageHolder) bool { return h.Whole })
		if whole >= cluster.ImageCopies || whole == len(stored.Holders) && time.Since(start) > assignTimeout || time.Since(start) > timeout {
			return stored
		}
		list, meta, err := p.client.Images(p.Ctx(), api.Query{Namespace: p.namespace, Index: index, Wait: time.Second})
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
