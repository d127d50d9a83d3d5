//go:build linux

// This file tests a NAS that disappears while a node writes to it for a restore.

package hosts

import (
	"context"
	"io"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// outageDuringRestore requires that cached writes keep the agent neither from starting helpers nor from
// exiting, and that the volumes keep their data.
func (c sharedCluster) outageDuringRestore() {
	g, names := c.guests[0], []string{"nfs", "smb"}
	for _, name := range names {
		c.cli("volume create -class %s -name cut-%[1]s", name)
		c.run(c.nas, "cd %s; head -c 3M /dev/urandom >large", c.pathOnNAS("cut-"+name))
		c.cli("volume backup cut-%s cut-%[1]s.tar", name)
		c.run(c.nas, "cd %s; echo current >large", c.pathOnNAS("cut-"+name))
	}
	var continuations []func()
	for _, name := range names {
		continuations = append(continuations, c.beginRestore("cut-"+name))
	}
	c.cut(g.Link, c.nas.Link)
	defer c.servers.LAN.Heal()
	for _, sendMore := range continuations {
		sendMore()
	}
	c.awaitProblem(api.ProblemShareUnavailable) // the checks have used up the running helpers
	c.run(g, "mkdir -p /srv/other; mount -t tmpfs other /srv/other")
	c.cli("storage class add other /srv/other")
	agent := c.run(g, "agent pid")
	c.run(g, "agent reload")
	c.awaitScript(g, `pid=$(agent pid); [ "$pid" != %s ]`, agent)
	c.runBatch(shellJob("during-restore", "", "true"))

	c.servers.LAN.Heal()
	c.awaitUnmounted()
	for _, name := range names {
		c.run(c.nas, "grep -x current %s/large", c.pathOnNAS("cut-"+name))
		c.awaitVolume("cut-"+name, "available", func(v *cluster.Volume) bool { return v.State == cluster.VolumeReady })
		c.cli("volume restore -replace cut-%s cut-%[1]s.tar", name)
		c.run(c.nas, `cd %s; [ "$(ls -A) $(stat -c %%s large)" = "large 3145728" ]`, c.pathOnNAS("cut-"+name))
	}
}

// beginRestore sends the start of the volume's backup, and waits until its file is being written.
// sendMore sends a further part, but not the end.
func (c sharedCluster) beginRestore(name string) (sendMore func()) {
	backup, err := os.ReadFile(filepath.Join(c.dir, name+".tar"))
	c.check(err)
	v := c.awaitVolume(name, "listed", func(*cluster.Volume) bool { return true })
	from, to := io.Pipe()
	ctx := c.t.Context()
	context.AfterFunc(ctx, func() { to.Close() })
	go func() { from.CloseWithError(c.server().API().FillVolume(ctx, v.ID, from, true)) }()
	const part = 1 << 20
	_, err = to.Write(backup[:part])
	c.check(err)
	c.awaitScript(c.nas, "test -e %s/.cluster-coming/large", c.pathOnNAS(name))
	return func() { go to.Write(backup[part : 2*part]) }
}
