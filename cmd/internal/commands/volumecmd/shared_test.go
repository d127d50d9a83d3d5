package volumecmd

import (
	"encoding/json"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

var nasClass = api.StorageClass{Name: "nas", Share: &cluster.Share{Type: cluster.ShareNFS, Server: "nas", Path: "/export"}}

// newShared returns a cluster whose volume "db" is in the class nas.
func newShared(t *testing.T) (*volumeFixture, *cluster.Volume) {
	c := newVolumeFixture(t)
	c.session.Fake.Classes = append(c.session.Fake.Classes, nasClass)
	c.wantLine(exitcode.OK, "in nfs://nas/export/default-db", "volume create -name db -class nas")
	return c, c.session.Fake.Volumes[0]
}

func (f *volumeFixture) wantLine(status int, words, line string) {
	f.t.Helper()
	f.want(status, words, strings.Fields(line)...)
}

func TestRegisterShareTakesNoPasswordFromTheCommandLine(t *testing.T) {
	c := newVolumeFixture(t)
	const register = "volume register -name scans -share smb://files/scans "
	for flags, want := range map[string]string{
		"-o vers=3,password=hunter2": "other users can read", "-o user=ann%hunter2": "other users can read", "-o password2=hunter2": "plain text",
		"-username ann": "CLUSTER_SHARE_PASSWORD", "-username ann -credentials-file -": "cannot be combined", "-node n1": "not on a node",
	} {
		if out, status := c.session.Run(strings.Fields(register + flags)...); status != exitcode.Error || !strings.Contains(out, want) || strings.Contains(out, "hunter2") {
			t.Errorf("%s: status %d, want an error with %q and without the password:\n%s", flags, status, want, out)
		}
	}
	w := c.session.Fake
	c.session.Env["CLUSTER_SHARE_PASSWORD"], c.session.Stdin = "from-env", "username=bob\npassword=from-file\ndomain=HOME\n"
	for flags, want := range map[string]*api.ShareCredentials{
		"": nil, "-username ann": {Username: "ann", Password: "from-env"}, "-o username=ann": {Username: "ann", Password: "from-env"},
		"-credentials-file -": {Username: `HOME\bob`, Password: "from-file"},
	} {
		if c.wantLine(exitcode.OK, "in smb://files/scans", register+flags); !reflect.DeepEqual(w.Credentials, want) {
			t.Errorf("%q: credentials = %+v, want %+v", flags, w.Credentials, want)
		}
	}
	c.wantLine(exitcode.OK, "Registered", register+"-o rw,vers=3 -o noatime -read-only")
	if got := w.Volumes[len(w.Volumes)-1].Share.Options; !slices.Equal(got, []string{"vers=3", "noatime", "ro"}) {
		t.Errorf("options = %q, want vers=3, noatime and ro", got)
	}
}

func TestNodeKeepsANewVolumeOutOfTheDefaultShare(t *testing.T) {
	c, _ := newShared(t)
	c.session.Fake.Classes[0].Default, c.session.Fake.Classes[2].Default = false, true
	c.wantLine(exitcode.OK, "in nfs://nas", "volume create -name anywhere")
	c.wantLine(exitcode.OK, "on node n2", "volume create -name here -node n2")
	c.wantLine(exitcode.Error, "not on a node", "volume create -name both -node n2 -class nas")
}

func TestReleaseNeedsConfirmationAndFindsARemovedNode(t *testing.T) {
	c, v := newShared(t)
	w, released := c.session.Fake, []string{}
	w.Handlers[api.VolumeRelease] = func(_ string, q url.Values, _ []byte) (any, error) {
		released = append(released, q.Get("node_id")[:8]+q.Get("force"))
		return api.VolumeResponse{Volume: v}, nil
	}
	c.wantLine(exitcode.Error, "no node has a claim", "volume release -yes db")
	gone := cluster.ShareClaim{NodeID: cluster.ID{0xab, 0xcd}, NodeName: "gone", Mode: cluster.ClaimSingleNode}
	v.Sharing.Claims = []cluster.ShareClaim{gone, {NodeID: w.NodeID(0), NodeName: "n1", Mode: cluster.ClaimMultiNode}}
	c.wantLine(exitcode.OK, v.ReleaseCommand(gone), "volume status db")
	c.wantLine(exitcode.Error, "select one of gone (abcd0000), n1", "volume release -yes db")
	c.wantLine(exitcode.Error, `node "n2" has no claim`, "volume release -yes -node n2 db")
	c.wantLine(exitcode.Error, "n1 is up", "volume release -yes -node n1 db")
	printed := strings.TrimPrefix(v.ReleaseCommand(gone), "cluster ")
	c.wantLine(exitcode.Error, "add -yes", printed)
	c.session.Size, c.session.Stdin = cli.TerminalSize{Width: 80, Height: 24}, "n\n"
	c.wantLine(exitcode.Error, "canceled", printed)
	c.session.Stdin = "y\n"
	c.wantLine(exitcode.OK, "Is node gone powered off?", printed)
	c.wantLine(exitcode.OK, "Released the claim of node gone", "volume release -yes -node abcd db")
	c.wantLine(exitcode.OK, "Released the claim of node n1", "volume release -yes -force -node n1 db")
	if want := []string{"abcd0000", "abcd0000", w.NodeID(0).Short() + "true"}; !slices.Equal(released, want) {
		t.Errorf("released %q, want %q", released, want)
	}
}

func TestStatusShowsExpiryFailuresAndMove(t *testing.T) {
	c, v := newShared(t)
	w := c.session.Fake
	v.Sharing.Claims = []cluster.ShareClaim{{NodeID: w.NodeID(0), NodeName: "n1", Mode: cluster.ClaimSingleNode, Watchdog: time.Minute}}
	v.ClassMove = &cluster.ClassMove{Class: "local", Phase: cluster.MoveCopying, Fault: "disk full"}
	w.Nodes[1].VolumeFailures = []cluster.VolumeFailure{{ID: v.ID, DiskFailure: cluster.DiskFailure{Kind: cluster.DiskShareFailed, Cause: "timed out"}}}
	for _, want := range []string{"1m0s after the last heartbeat (watchdog)", "timed out", "retrying after error: disk full"} {
		c.wantLine(exitcode.OK, want, "volume status db")
	}
	c.wantLine(exitcode.OK, "ready (moving to local; unreachable from n2)", "volume list")
}

func TestPlanMove(t *testing.T) {
	here, there := cluster.ID{1}, cluster.ID{2}
	local, shared := &cluster.Volume{NodeID: here}, &cluster.Volume{NodeID: here, Class: "nas", Share: nasClass.Share}
	replicated := &cluster.Volume{NodeID: here, Replication: &cluster.Replication{Primary: here}}
	unsharing := &cluster.Volume{Class: "nas", Share: nasClass.Share, ClassMove: &cluster.ClassMove{Class: "local", Phase: cluster.MoveFinal}}
	for name, c := range map[string]struct {
		v     *cluster.Volume
		to    moveTarget
		want  []moveStep
		error string
	}{
		"local to share":           {v: local, to: moveTarget{class: "nas"}, want: []moveStep{stepShare}},
		"between shares":           {v: shared, to: moveTarget{class: "ceph"}, want: []moveStep{stepShare}},
		"already there":            {v: shared, to: moveTarget{class: "nas"}},
		"already replicated":       {v: replicated, to: moveTarget{class: "replicated"}},
		"share to a node":          {v: shared, to: moveTarget{"local", there, 0}, want: []moveStep{stepUnshare}},
		"share to replicated":      {v: shared, to: moveTarget{"replicated", there, 1}, want: []moveStep{stepUnshare, stepReplicate}},
		"replicated elsewhere":     {v: local, to: moveTarget{"replicated", there, 1}, want: []moveStep{stepChangeNode, stepReplicate}},
		"replicated to share":      {v: replicated, to: moveTarget{class: "nas"}, want: []moveStep{stepUnreplicate, stepShare}},
		"replicated to other node": {v: replicated, to: moveTarget{"local", there, 0}, want: []moveStep{stepUnreplicate, stepChangeNode}},
		"interrupted":              {v: unsharing, to: moveTarget{class: "replicated", capacity: 1}, want: []moveStep{stepUnshare, stepReplicate}},
		"moving elsewhere":         {v: unsharing, to: moveTarget{class: "nas"}, error: "-cancel"},
		"no capacity":              {v: shared, to: moveTarget{class: "replicated"}, error: "-capacity"},
		"needless capacity":        {v: shared, to: moveTarget{class: "local", capacity: 1}, error: "-capacity"},
		"node in a share":          {v: replicated, to: moveTarget{"nas", there, 0}, error: "-to"},
	} {
		got, err := planMove(c.v, c.to)
		if !slices.Equal(got, c.want) || (err != nil) != (c.error != "") || err != nil && !strings.Contains(err.Error(), c.error) {
			t.Errorf("%s: steps = %q, %v; want %q, %q", name, got, err, c.want, c.error)
		}
	}
}

// startClassMoves makes each request start a move, and applies finish before the next read.
func (f *volumeFixture) startClassMoves(v *cluster.Volume, finish func()) {
	f.session.Fake.Handlers[api.VolumeClassMove] = func(_ string, q url.Values, _ []byte) (any, error) {
		moving := *v
		moving.ClassMove = &cluster.ClassMove{Class: q.Get("class"), Phase: cluster.MoveCopying, Fault: "disk full"}
		finish()
		return api.VolumeResponse{Volume: &moving}, nil
	}
}

func TestClassMoveReportsFaultsAndCancellation(t *testing.T) {
	c, v := newShared(t)
	c.startClassMoves(v, func() { v.ConversionFailure = "read error" })
	c.wantLine(exitcode.Error, "the volume stays in nfs://nas/export/default-db: read error", "volume move db -class local")
	c.wantLine(exitcode.OK, "is accepted", "volume move db -class local -detach")
	c.startClassMoves(v, func() { v.Class, v.Share, v.Sharing = "", nil, nil })
	c.wantLine(exitcode.OK, "disk full: retrying; to cancel the move, run `cluster volume move -cancel db`", "volume move db -class local")
	c.wantLine(exitcode.OK, "is not being moved: it is on node n1", "volume move -cancel db")
}

func TestReplicatedVolumeMovesToAShareThroughALocalOne(t *testing.T) {
	c, v := newReplicated(t)
	w := c.session.Fake
	w.Classes = append(w.Classes, nasClass)
	w.Handlers[api.VolumeCreate] = func(_ string, _ url.Values, body []byte) (any, error) {
		var request api.VolumeRequest
		if err := json.Unmarshal(body, &request); err != nil || !request.Volume.ID.IsZero() || request.Volume.ReplicationSpec.Replicas != 1 {
			t.Errorf("request = %s, want one replica, and no ID, which would reset the volume's settings", body)
		}
		v.Replication = nil
		return api.VolumeResponse{Volume: v}, nil
	}
	c.wantLine(exitcode.Error, `class "typo" not found`, "volume move db -class typo")
	c.wantLine(exitcode.Error, "several steps", "volume move db -class nas -detach")
	if v.Replication == nil {
		t.Fatal("a refused move has converted the volume")
	}
	c.startClassMoves(v, func() {})
	c.wantLine(exitcode.Error, "is now on node n1, in class local", "volume move db -class nas")
	c.startClassMoves(v, func() { v.Class, v.Share, v.Sharing = "nas", nasClass.Share, &cluster.Sharing{Directory: "db"} })
	c.wantLine(exitcode.OK, "is in class nas, in nfs://nas/export/db", "volume move db -class nas")
}
