// This file creates or registers the volume of a CSI volume specification.

package volumecmd

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/cli/shareflags"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
	"github.com/cluster/cluster/jobspec"
	"github.com/cluster/cluster/server/api"
)

func parseCSISpec(file jobspec.File) (_ *csiSpec, err error) {
	text := file.Text
	if !specfile.IsJSONObject(text) {
		if text, err = jobspec.Object(file, reflect.TypeFor[csiSpec](), "volume"); err != nil {
			return nil, err
		}
	}
	spec := new(csiSpec)
	if err := specfile.DecodeStrictly(text, spec); err != nil {
		return nil, fmt.Errorf("read volume from %s: %w", file.Name, err)
	}
	return spec, nil
}

// csiRequest returns the request for a CSI volume specification, and warns of what it leaves out.
func csiRequest(c *cli.Context, client *api.Client, file jobspec.File) (request api.ShareRequest, _ error) {
	spec, err := parseCSISpec(file)
	if err != nil {
		return request, err
	}
	var out csiVolume
	if c.Command.Name == "register" {
		if out, err = spec.forRegister(); err == nil {
			request.Credentials, err = shareflags.Credentials(c, out.share)
		}
	} else {
		var classes []api.StorageClass
		if classes, _, err = client.StorageClasses(c.Ctx(), api.Query{Namespace: resolve.LookupNamespace(c)}); err == nil {
			out, err = spec.forCreate(c.String("class"), classes)
		}
	}
	if err != nil {
		return request, fmt.Errorf("%s volume from %s: %w", c.Command.Name, file.Name, err)
	}
	if len(out.ignored) > 0 {
		c.Out.Warn("these settings have no effect without a CSI plugin: %s", strings.Join(out.ignored, ", "))
	}
	if out.volume.Share == nil {
		c.Out.Warn("a new volume is empty: for data that the plugin has stored, use `cluster volume register -share`")
	}
	request.Volume = out.volume
	request.Volume.Failover = cluster.VolumeFailover(c.String("failover"))
	return request, nil
}
