package compose

import (
	"fmt"
	"strings"
	"testing"
)

func TestSharesAreReadAsDockerDoes(t *testing.T) {
	for options, want := range map[string]string{
		`type: nfs, device: ":/a", o: "addr=nas,nolock,rw"`:                "nfs://nas/a [nolock rw] /",
		`type: nfs, device: "nas:/a"`:                                      "nfs://nas/a [] /",
		`type: nfs, device: /a, o: addr=nas`:                               "nfs://nas/a [] /",
		`type: nfs4, device: ":/", o: addr=nas`:                            "nfs://nas/ [vers=4] /",
		`type: nfs4, device: ":/a", o: "addr=nas,nfsvers=4.1"`:             "nfs://nas/a [nfsvers=4.1] /",
		`type: cifs, device: //nas/a/b, o: "user=ada,password=x,,y,uid=1"`: "smb://nas/a/b [uid=1] ada/x,y",
		`type: smb3, device: //nas/a, o: "addr=192.0.2.1,guest"`:           "smb://192.0.2.1/a [guest] /",

		`type: nfs, device: /etc`:                                     "has no server",
		`type: cifs, device: /etc`:                                    "device must be //SERVER/SHARE",
		`type: nfs, device: //nas/a`:                                  "device must be SERVER:/EXPORT",
		`type: nfs, device: "smb://nas/a"`:                            "device must be SERVER:/EXPORT",
		`type: nfs, o: addr=nas`:                                      "device must be",
		`type: nfs, device: "nas:/a", o: "user=a,password=$SECRET"`:   "has no user or password",
		`type: cifs, device: //nas/a, o: "password=$SECRET"`:          "needs a user",
		`type: cifs, device: "//ada:$SECRET@nas/a"`:                   "must not contain a user",
		`type: cifs, device: //nas/a, o: credentials=/root/smb`:       "do not read a credentials file",
		`type: cifs, device: //nas/a, password: $SECRET`:              `unknown option "password"`,
		`type: cifs, device: //nas/a, o: "user=a,password=a,$SECRET"`: "each comma of the password twice",
	} {
		in := newInput(t, `{services: {s: {image: i, volumes: ["vol:/v"]}}, volumes: {vol: {driver_opts: {`+options+`}}}}`)
		in.Project.Environment["WITH_COMMA"] = "a," + secret
		r := Translate(in)
		got := describe(t, r)
		if s := r.Volumes["p_vol"].Share; s != nil {
			got += fmt.Sprintf("\n%s %v %s/%s", s, s.Options, s.Username, s.Password)
		}
		if !strings.Contains(got, want) || strings.Contains(got, secret) {
			t.Errorf("%s: got %s\nwant %q, and no secret", options, got, want)
		}
	}
}

func TestVolumeSettingsDecideMounts(t *testing.T) {
	const nfs, tmpfs = `driver_opts: {type: nfs, device: "nas:/a"}`, `driver_opts: {type: tmpfs, device: tmpfs, o: "%s"}`
	const writes, reads = `volumes: ["vol:/v"]`, `volumes: ["vol:/v:ro"]`
	const empty, engine = "warning volumes.vol: a tmpfs volume starts empty", "warning volumes.vol: a volume with a driver"
	for _, c := range []struct {
		volume, service string
		want            []string
	}{
		{nfs, writes, []string{"populate = true", "stop_first = true", "!read_only", "!constraint", "!warning"}},
		{nfs, reads, []string{`source = "p_vol" read_only = true`, "!populate", "!stop_first", "!warning"}},
		{nfs, `volumes: ["vol:/a", "vol:/b:ro"]`, []string{`source = "p_vol" }`}},
		{`driver_opts: {type: nfs, device: "nas:/a", o: ro}`, writes, []string{`source = "p_vol" read_only = true`, "!populate"}},
		{"", reads, []string{`source = "p_vol" }`, "populate = true"}},
		{"x-cluster: {class: nas}", reads, []string{"warning volumes.vol: no service writes"}},
		{nfs, writes + ", deploy: {mode: global}", []string{"error services.s.volumes: a global service writes"}},
		{"", reads + ", deploy: {mode: global}", []string{"error services.s.volumes: a global service cannot"}},
		{nfs + ", x-cluster: {access: single-node-writer}", writes + ", scale: 2", []string{"error services.s.volumes: volume \"p_vol\" has the access mode"}},
		{nfs + ", x-cluster: {class: nas}", writes, []string{"error volumes.vol.x-cluster: class applies only"}},
		{"x-cluster: {class: nas, replicas: 2, size: 1GB}", writes, []string{"error volumes.vol.x-cluster: class nas contradicts"}},
		{"x-cluster: {class: replicated}", writes, []string{"error volumes.vol.x-cluster: a replicated volume has a fixed size"}},
		{"x-cluster: {class: local, failover: lease}", writes, []string{"error volumes.vol.x-cluster: access and failover apply only"}},
		{"x-cluster: {access: all}", writes, []string{"error volumes.vol.x-cluster.access"}},
		{"x-cluster: {failover: now}", writes, []string{"error volumes.vol.x-cluster.failover"}},
		{"external: true, x-cluster: {class: nas}", writes, []string{"error volumes.vol.x-cluster: the project does not manage"}},

		{fmt.Sprintf(tmpfs, "noexec,mode=1770"), `volumes: [{type: volume, source: vol, target: /v, volume: {nocopy: true}}]`,
			[]string{`tmpfs_options { mode = "01770" }`, "!warning"}},
		{fmt.Sprintf(tmpfs, "nr_inodes=5"), writes + ", scale: 2", []string{"warning volumes.vol.driver_opts: option nr_inodes", "gets its own tmpfs", empty}},
		{fmt.Sprintf(tmpfs, "uid=ada"), writes, []string{"error volumes.vol.driver_opts: the option uid", empty}},
		{fmt.Sprintf(tmpfs, ""), writes + "}, other: {image: i, volumes_from: [s]", []string{"error volumes.vol: a tmpfs volume cannot be shared", empty}},
		{fmt.Sprintf(tmpfs, "") + ", x-cluster: {backup: true}", writes, []string{"error volumes.vol.x-cluster.backup: a tmpfs", empty}},

		{`driver_opts: {type: none, device: /srv, o: rbind}`, writes, []string{`type = "bind" source = "/srv" target = "/v" }`}},
		{`driver_opts: {type: none, device: /srv, o: "bind,ro"}`, writes, []string{`source = "/srv" target = "/v" readonly = true`, "warning services.s.volumes./v: /srv is read on"}},
		{`driver_opts: {type: ext4, device: /dev/sdb}`, writes, []string{engine, "driver_config"}},
		{`driver: other, ` + nfs, writes, []string{engine, `name = "other"`}},
	} {
		t.Run(c.volume+" "+c.service, func(t *testing.T) {
			expect(t, describe(t, Translate(newInput(t, "{volumes: {vol: {"+c.volume+"}}, services: {s: {image: i, "+c.service+"}}}"))), c.want...)
		})
	}
}

func TestReadOnlyBindVolumeStaysOnItsRecordedNode(t *testing.T) {
	in := newInput(t, `{volumes: {vol: {driver_opts: {type: none, device: /srv, o: "bind,ro"}}}, services: {s: {image: i, volumes: ["vol:/v"]}}}`)
	in.Record.Paths = map[string]Path{"/srv": {Storage: OnHost}}
	if paths := Translate(in).Job("s").HostPaths; len(paths) != 1 {
		t.Errorf("host paths = %v, want /srv", paths)
	}
}
