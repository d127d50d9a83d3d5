// This file reads the replication settings of `cluster volume create`.

package volumecmd

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
)

// replicationBlock is the HCL schema of cluster.ReplicationSpec.
type replicationBlock struct {
	Replicas        int               `hcl:"replicas"`
	CrossDatacenter *bool             `hcl:"cross_datacenter"`
	Devices         map[string]string `hcl:"devices"`
	RebuildAfter    time.Duration     `hcl:"rebuild_after"`
}

var replicationFlagNames = []string{"replicas", "device", "cross-datacenter", "rebuild-after"}

func replicationFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "replicas", Usage: "`COUNT` of copies: 2 replicates the volume (preview), 1 makes it local"},
		&cli.StringSliceFlag{Name: "device", Usage: "keep replicas on empty block devices instead of files, as `NODE=PATH` (repeatable)"},
		&cli.BoolFlag{Name: "cross-datacenter", Usage: "put the replicas in different datacenters; -cross-datacenter=false puts them in one"},
		&cli.DurationFlag{Name: "rebuild-after", Usage: "rebuild a replica that is lost for this `DURATION`", DefaultText: "10m"},
	}
}

// replicationFromFlags returns nil if no flag is about replication.
func replicationFromFlags(c *cli.Context) (*cluster.ReplicationSpec, error) {
	replicas := c.String("replicas")
	if replicas == "" && c.String("class") == cluster.ClassReplicated && slices.ContainsFunc(replicationFlagNames[1:], c.IsSet) {
		replicas = "2"
	}
	switch {
	case c.IsSet("replicas") && replicas != "1" && replicas != "2":
		return nil, fmt.Errorf("-replicas is %q: use 2 for a replicated volume, or 1 for a local one", cli.TruncateInput(replicas))
	case replicas != "2" && slices.ContainsFunc(replicationFlagNames[1:], c.IsSet):
		return nil, errors.New("-device, -cross-datacenter and -rebuild-after need -replicas 2")
	case replicas == "":
		return nil, nil
	case replicas == "1":
		return &cluster.ReplicationSpec{Replicas: 1}, nil
	case c.IsSet("rebuild-after") && c.Duration("rebuild-after") <= 0:
		return nil, errors.New("-rebuild-after must be a positive duration, such as 30m")
	}
	devices := map[string]string{}
	for _, text := range c.StringSlice("device") {
		node, path, _ := strings.Cut(text, "=")
		if node == "" || path == "" || devices[node] != "" {
			return nil, fmt.Errorf("-device is %q: name one device per node, as in -device db1=/dev/sdb", cli.TruncateInput(text))
		}
		devices[node] = path
	}
	spec := &cluster.ReplicationSpec{Replicas: 2, Devices: devices, RebuildAfter: c.Duration("rebuild-after")}
	if c.IsSet("cross-datacenter") {
		spec.CrossDatacenter = new(c.Bool("cross-datacenter"))
	}
	return spec, nil
}
