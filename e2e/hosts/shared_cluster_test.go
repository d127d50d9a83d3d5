//go:build linux

// This file runs a cluster with a NAS: a guest with the kernel's NFS server and Samba.

package hosts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/internal/vm"
	"github.com/cluster/cluster/server/api"
)

// smbPassword has what mount options treat specially. passwordPattern matches it in any escaping, and
// does not match itself.
const smbPassword, passwordPattern = "s3cr3t, two,,words ,", "s3cr[3]t"

// sharedCluster has the classes nfs and smb. The NAS, whose host name is nas.test, is not among its
// guests, and has no agent.
type sharedCluster struct {
	volumeSteps
	nas *guest
}

// newSharedCluster boots a client for each configuration, which can be empty.
func newSharedCluster(t *testing.T, configs ...string) sharedCluster {
	t.Helper()
	return startSharedCluster(bootGuests(t, vm.UserMode, len(configs)+1), configs...)
}

// startSharedCluster makes the last guest the NAS.
func startSharedCluster(hosts *storageCluster, configs ...string) sharedCluster {
	hosts.t.Helper()
	c := sharedCluster{volumeSteps{hosts}, hosts.guests[len(configs)]}
	c.guests = c.guests[:len(configs)]
	c.run(c.nas, "echo '%s' | nas install; nas start", smbPassword)
	for i, g := range c.guests {
		c.run(g, "echo %s nas.test >>/etc/hosts; mkdir -p /etc/cluster.d; echo '%s' >/etc/cluster.d/shared.hcl", c.nas.Link.Address(), configs[i])
	}
	c.startAgents()
	c.writeFile("credentials", "username=alice\npassword=%s\n", smbPassword)
	c.cli("storage class add nfs nfs://%s/srv/nas/open", c.nas.Link.Address())
	c.cli("storage class add -credentials-file credentials smb smb://%s/private/sub/dir", c.nas.Link.Address())

	// /data/NAME has files of root and of user 999.
	const pack = `. e2e/testdata/pack-image.sh; cd "$0"; mkdir -p shell/bin
		cp "$(command -v busybox)" shell/bin
		for applet in $(busybox --list); do [ -e "shell/bin/$applet" ] || ln -s busybox "shell/bin/$applet"; done
		for name; do (
			mkdir -p "shell/data/$name/seed"; cd "shell/data/$name"
			echo image >seed/file; echo image >of-root; ln -s seed/file link
			chown -hR 999:998 . ; chown 0:0 of-root; chmod 700 seed; chmod 600 seed/file
		); done
		GOARCH=amd64 pack shell '{"Entrypoint":["/bin/sh","-exc"],"Env":["PATH=/bin"]}'`
	vm.RunTool(c.t, "sh", append([]string{"-ec", pack, c.dir, "readonly"}, ownerVolumes...)...)
	c.cli("image push -file shell.tar shell:1")
	return c
}

// step runs a subtest. Unlike that of volumeSteps, its failure does not end the test.
func (c sharedCluster) step(name string, run func()) {
	parent := c.t
	defer func() { c.t = parent }()
	parent.Run(name, func(t *testing.T) {
		c.t = t
		run()
	})
}

// writeFile creates a file in the working directory of CLI commands.
func (c sharedCluster) writeFile(name, format string, args ...any) {
	c.t.Helper()
	c.check(os.WriteFile(filepath.Join(c.dir, name), fmt.Appendf(nil, format, args...), 0o600))
}

// sharedJob is a job with one container, which mounts each volume at /data/VOLUME.
type sharedJob struct {
	name, image, user string
	args, volumes     []string
	request           string // further attributes of the volume blocks
	subpath           string
	batch, populate   bool
}

// submit does not wait for the job.
func (c sharedCluster) submit(j sharedJob) {
	c.t.Helper()
	var kind, group, mounts string
	if j.batch {
		kind, group = `type = "batch"`, "restart { attempts = 0 }\nreschedule {\nattempts = 0\nunlimited = false\n}\n"
	}
	for _, name := range j.volumes {
		group += fmt.Sprintf("volume %q {\ntype = \"host\"\nsource = %[1]q\n%s\n}\n", name, j.request)
		mounts += fmt.Sprintf("volume_mount {\nvolume = %q\ndestination = \"/data/%[1]s\"\npopulate = %t\nsubpath = %q\n}\n", name, j.populate, j.subpath)
	}
	var args []string
	for _, arg := range j.args {
		args = append(args, fmt.Sprintf("%q", arg))
	}
	c.writeFile(j.name+".hcl", `job %q {
		%s
		group "main" {
			%s
			task "main" {
				driver = "docker"
				user   = %q
				config {
					image        = %q
					args         = [%s]
					network_mode = "host"
				}
				%s
				resources { memory = 32 }
			}
		}
	}`, j.name, kind, group, j.user, j.image, strings.Join(args, ", "), mounts)
	c.cli("job run -detach %s.hcl", j.name)
}

// shellJob returns a batch job that runs a script until a command fails.
func shellJob(name, user, script string, volumes ...string) sharedJob {
	return sharedJob{name: name, image: "shell:1", user: user, args: []string{script}, volumes: volumes, batch: true}
}

// awaitAlloc waits until the job has an allocation that meets a condition, and returns it.
func (c sharedCluster) awaitAlloc(job, what string, holds func(api.AllocListStub) bool) (found api.AllocListStub) {
	c.t.Helper()
	c.await(fmt.Sprintf("job %s to be %s", job, what), func(ctx context.Context) error {
		allocs, _, err := c.server().API().JobAllocations(ctx, job, false, api.Query{})
		for _, found = range allocs {
			if holds(found) {
				return nil
			}
		}
		status, _ := c.server().CLI(ctx, "job", "status", job)
		return errors.Join(err, errors.New(status))
	})
	return found
}

// awaitSuccess requires that a batch job succeeds, and returns its status and output.
func (c sharedCluster) awaitSuccess(job string) string {
	c.t.Helper()
	a := c.awaitAlloc(job, "finished", func(a api.AllocListStub) bool {
		return a.ClientStatus == cluster.ClientComplete || a.ClientStatus == cluster.ClientFailed
	})
	status := c.cli("alloc status -verbose %s", a.ID)
	if a.ClientStatus == cluster.ClientFailed {
		log, err := c.tryCLI("alloc logs -stderr %s", a.ID)
		c.t.Fatalf("job %s has failed:\n%s\n%s%v", job, status, log, err)
	}
	return status + c.cli("alloc logs %s", a.ID)
}

// runBatch is submit and awaitSuccess.
func (c sharedCluster) runBatch(j sharedJob) string {
	c.t.Helper()
	c.submit(j)
	return c.awaitSuccess(j.name)
}

// cliWithWarnings is cli, and also returns the command's standard error.
func (c sharedCluster) cliWithWarnings(format string, args ...any) string {
	c.t.Helper()
	ctx := c.context()
	stdout, stderr, err := c.server().Run(ctx, c.server().Program(ctx, strings.Fields(fmt.Sprintf(format, args...))...))
	if err != nil {
		c.t.Fatalf("cluster %s: %v\n%s%s", fmt.Sprintf(format, args...), err, stdout, stderr)
	}
	return stdout + stderr
}

func (c sharedCluster) checkContains(text string, wanted ...string) {
	c.t.Helper()
	for _, want := range wanted {
		if !strings.Contains(text, want) {
			c.t.Errorf("%q is missing from:\n%s", want, text)
		}
	}
}

// pathOnNAS returns the directory of a class volume's data.
func (c sharedCluster) pathOnNAS(name string) string {
	c.t.Helper()
	v := c.awaitVolume(name, "shared", func(v *cluster.Volume) bool { return v.Share != nil })
	return filepath.Join(strings.Replace(v.Share.Path, "/private", "/srv/nas/smb", 1), v.Sharing.Directory, "data")
}

// awaitUnmounted waits until no client has a share mounted, in any mount namespace.
func (c sharedCluster) awaitUnmounted() {
	c.t.Helper()
	for _, g := range c.guests {
		c.awaitScript(g, `! cat /proc/[0-9]*/mounts 2>/dev/null | grep -E ' (nfs4?|cifs) ' | sort -u | grep .`)
	}
}

// startRecorder creates a volume and a job with that name.
func (c sharedCluster) startRecorder(name, flags string, port uint16, request string) *workload {
	c.cli("volume create -name %s %s", name, flags)
	c.submit(sharedJob{name: name, image: "recorder:1", args: []string{fmt.Sprint(":", port), "/data/" + name}, volumes: []string{name}, request: request})
	return c.startWriters(port)
}

// awaitRecords waits until the recorders run on the guest, with all acknowledged records.
func (c sharedCluster) awaitRecords(g *guest, recorders ...*workload) {
	c.t.Helper()
	for _, w := range recorders {
		c.logf("waiting for the recorder at port %d", w.port)
		w.awaitWrite(g)
		w.checkRecords(g)
	}
}
