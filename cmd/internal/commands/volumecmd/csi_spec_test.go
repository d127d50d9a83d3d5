package volumecmd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
)

const csiHeader = "type = \"csi\"\nid = \"data\"\nplugin_id = \"plugin\"\n"

func TestRegisterTranslatesCSISpecifications(t *testing.T) {
	for name, c := range map[string]struct{ text, want, ignored string }{
		"csi-driver-nfs": {text: `
			name        = "My data"
			external_id = "x"
			capability {
			  access_mode     = "multi-node-multi-writer"
			  attachment_mode = "file-system"
			}
			context {
			  server           = "NAS"
			  share            = "/export/"
			  subDir           = "a/b"
			  mountPermissions = "0"
			}
			mount_options {
			  fs_type     = "nfs"
			  mount_flags = ["nolock,vers=4.2", "noatime"]
			}
			topology_request {
			  required {
			    topology {
			      segments { rack = "r1" }
			    }
			  }
			}`,
			want: "nfs://nas/export/a/b [nolock vers=4.2 noatime] [{file-system multi-node-multi-writer}] <nil>", ignored: "context.mountPermissions, external_id, name, topology_request"},
		"relative export and old access mode": {text: `
			access_mode = "single-node-writer"
			context     = { server = "fd00::1", share = "data" }`,
			want: "nfs://[fd00::1]/data [] [{ single-node-writer}] <nil>"},
		"csi-driver-smb": {text: `
			context = { source = "//files/share", subdir = "app" }
			secrets = { username = "ann", password = "hunter2", domain = "HOME", other = "hunter2" }`,
			want: `smb://files/share/app [] [] &{HOME\ann hunter2}`, ignored: "secrets.other"},
		"democratic-csi": {text: `
			context = { node_attach_driver = "smb", provisioner_driver = "node-manual", server = "files", share = "app" }
			secrets { mount_flags = "username=ann,password=hunter2,uid=1000" }`,
			want: "smb://files/app [uid=1000] [] &{ann hunter2}"},
	} {
		f := newVolumeFixture(t)
		f.session.Stdin = csiHeader + c.text
		out, status := f.session.Run("volume", "register", "-")
		if status != exitcode.OK || strings.Contains(out, "hunter2") {
			t.Errorf("%s: status %d, want 0 and no password:\n%s", name, status, out)
			continue
		}
		v := f.session.Fake.Volumes[0]
		if got := fmt.Sprint(v.Share, v.Share.Options, v.RequestedCapabilities, f.session.Fake.Credentials); got != c.want || v.Name != "data" {
			t.Errorf("%s: volume %q is %s, want data and %s", name, v.Name, got, c.want)
		}
		_, ignored, _ := strings.Cut(out, "without a CSI plugin: ")
		if ignored, _, _ = strings.Cut(ignored, "\n"); ignored != c.ignored {
			t.Errorf("%s: ignored %q, want %q", name, ignored, c.ignored)
		}
	}
}

func TestCSISpecificationErrorsHaveARemedyAndNoPassword(t *testing.T) {
	const nfs = `{ server = "other", share = "/x" }`
	for _, c := range []struct{ command, text, want string }{
		{"register", `context = { node_attach_driver = "iscsi", server = "a", share = "b" }`, "cluster volume register -name data -share PATH"},
		{"register", "parameters = " + nfs, "use `cluster volume create`"},
		{"register", `snapshot_id = "s"`, "cluster volume restore"},
		{"register", `secrets { password = "hunter2" oops }`, "<stdin>:4"},
		{"register", `secrets { password = ["hunter2"] }`, "<stdin>:4"},
		{"register", `secret { password = "hunter2" }`, "<stdin>:4"},
		{"create", "context = " + nfs, "use `cluster volume register`"},
		{"create", "", "with -class"},
		{"create", "parameters = { source = \"//files/a\" }\nmount_options { mount_flags = [\"vers=3,user=ann,password=hunter2\"] }",
			"`cluster storage class add -o vers=3 -username ann NAME smb://files/a`"},
	} {
		f := newVolumeFixture(t)
		f.session.Stdin = csiHeader + c.text
		out, status := f.session.Run("volume", c.command, "-")
		if status != exitcode.Error || !strings.Contains(out, c.want) || strings.Contains(out, "hunter2") || len(f.session.Fake.Volumes) > 0 {
			t.Errorf("%s %s: status %d, want an error with %q and without the password:\n%s", c.command, c.text, status, c.want, out)
		}
	}
}

func TestCreateFindsTheClassOfACSISpecification(t *testing.T) {
	f := newVolumeFixture(t)
	w := f.session.Fake
	w.Classes = append(w.Classes, nasClass)
	f.session.Stdin = csiHeader + `parameters = { server = "nas", share = "/export", subDir = "x", mountPermissions = "0770" }`
	f.wantLine(exitcode.OK, "CSI plugin: parameters.subDir\n", "volume create -")
	if v := w.Volumes[0]; v.Class != "nas" || v.Parameters["mode"] != "0770" {
		t.Errorf("class = %q and parameters = %v, want nas and the mode 0770", v.Class, v.Parameters)
	}
	w.Volumes, f.session.Stdin = nil, csiHeader+`capability { access_mode = "multi-node-multi-writer" }`
	f.wantLine(exitcode.OK, "on node", "volume create -class local -")
	if got := w.Volumes[0].RequestedCapabilities[0].AccessMode; got != "single-node-multi-writer" {
		t.Errorf("access mode = %s, want single-node-multi-writer", got)
	}
}
