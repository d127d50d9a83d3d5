// This file implements `cluster quota`.

package namespacecmd

import (
	_ "embed"
	"fmt"
	"reflect"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/server/api"
)

//go:embed quota.hcl
var exampleQuota string

// limitFlags returns the flags that set a quota's limits.
func limitFlags(of string) []cli.Flag {
	return []cli.Flag{
		&cli.GenericFlag{Name: "cpu", Value: &limitValue{unit: " of MHz"}, Usage: "limit the total CPU of " + of + " to `MHZ`"},
		&cli.GenericFlag{Name: "memory", Value: &limitValue{unit: " of MB"}, Usage: "limit their total memory to `MB`"},
		&cli.GenericFlag{Name: "disk", Value: &limitValue{unit: " of MB"}, Usage: "limit their total disk space to `MB`"},
		&cli.GenericFlag{Name: "instances", Value: &limitValue{}, Usage: "limit their number of allocations to `N`"},
		&cli.GenericFlag{Name: "volumes", Value: &limitValue{unit: " of MB"}, Usage: "limit the total capacity of volumes to `MB`; a replicated one counts twice"},
	}
}

// limitValue is a numeric flag value whose parse error names the unit.
type limitValue struct {
	unit   string // follows "a plain number" in the error
	number int
}

// Set parses a number without a unit.
func (v *limitValue) Set(text string) (err error) {
	if v.number, err = strconv.Atoi(text); err != nil {
		return fmt.Errorf("expected a plain number%s, such as 4000", v.unit)
	}
	return nil
}

// String returns the number.
func (v *limitValue) String() string { return strconv.Itoa(v.number) }

// hasLimitFlags reports whether any limit flag is set.
func hasLimitFlags(c *cli.Context) bool {
	return c.IsSet("cpu") || c.IsSet("memory") || c.IsSet("disk") || c.IsSet("instances") || c.IsSet("volumes")
}

// applyQuota applies the limit flags to the named quota, creating it if necessary.
func applyQuota(c *cli.Context, client *api.Client, name, description string) (warnings string, err error) {
	quota, _, err := client.Quota(c.Ctx(), name, api.Query{})
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		quota, err = &cluster.QuotaSpec{Name: name, Description: description}, nil
	}
	if err != nil {
		return "", err
	}
	if len(quota.Limits) == 0 {
		quota.Limits = []cluster.QuotaLimit{{Region: cluster.GlobalRegion}}
	}
	limit := quota.Limits[0].RegionLimit
	if limit == nil {
		limit = new(cluster.QuotaResources)
		quota.Limits[0].RegionLimit = limit
	}
	for flag, to := range map[string]**int{"cpu": &limit.CPU, "memory": &limit.MemoryMB, "disk": &limit.DiskMB, "instances": &limit.Instances} {
		if c.IsSet(flag) {
			*to = new(c.Int(flag))
		}
	}
	if c.IsSet("volumes") {
		limit.Storage = &cluster.QuotaStorage{HostVolumesMB: cluster.SizeMB(c.Int("volumes"))}
	}
	return client.PutQuota(c.Ctx(), name, quota)
}

func quotaApply(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "apply", Short: "create or update a quota", Args: "NAME|FILE|-", MinArgs: 1, MaxArgs: 1,
		Long: "A quota limits the total resources requested by the jobs of all namespaces that use it. With a\n" +
			"NAME, only the settings given as flags change. With a file, in HCL or API JSON, the whole quota\n" +
			"is replaced. 0 means unlimited, and a negative limit allows nothing.",
		Example: "cluster quota apply -memory 65536 -instances 200 teams\ncluster quota apply teams.hcl",
		Flags: append(limitFlags("the quota's jobs"), &cli.StringFlag{Name: "description", Usage: "description `TEXT` of a new quota"},
			specfile.AsJSONFlag()),
		RunWithClient: func(c *cli.Context, client *api.Client) (err error) {
			name, warnings := c.Args().First(), ""
			if specfile.IsFile(name) {
				if err := c.RejectFlags("set it in the file", "cpu", "memory", "disk", "instances", "volumes", "description"); err != nil {
					return err
				}
				var spec any
				if spec, name, err = specfile.Read(c, name, reflect.TypeFor[cluster.QuotaSpec](), new(specfile.QuotaJSON), "quota"); err == nil {
					warnings, err = client.PutQuota(c.Ctx(), name, spec)
				}
			} else {
				warnings, err = applyQuota(c, client, name, c.String("description"))
			}
			if err != nil {
				return err
			}
			specfile.PrintWarnings(c, warnings)
			c.Out.Line("Successfully applied quota specification %q!", name)
			return nil
		},
	})
}

func quotaList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list quotas", Example: "cluster quota list", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		Run: cli.ListAction(api.QuotasList.Path, "No quotas found", (*api.Client).Quotas, []string{"Name", "Description"}, func(q cluster.QuotaSpec) []string {
			return []string{q.Name, q.Description}
		}),
	})
}

func quotaInspect(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "inspect", Short: "print a quota and its usage as JSON", Args: "NAME", MinArgs: 1, MaxArgs: 1, Example: "cluster quota inspect teams", Flags: []cli.Flag{cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			spec, _, err := client.Quota(c.Ctx(), c.Args().First(), api.Query{})
			if err != nil {
				return err
			}
			usage, _, err := client.QuotaUsage(c.Ctx(), spec.Name, api.Query{})
			if err != nil {
				return err
			}
			return c.PrintStructured(struct {
				Spec  *cluster.QuotaSpec
				Usage *api.QuotaUsage
			}{spec, usage})
		},
	})
}

func quotaStatus(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "status", Short: "show a quota's limits and usage", Args: "NAME", MinArgs: 1, MaxArgs: 1, Example: "cluster quota status teams", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			name := c.Args().First()
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.QuotaRead.URL(name), api.Query{})
			}
			spec, _, err := client.Quota(c.Ctx(), name, api.Query{})
			if err != nil {
				return err
			}
			usage, _, err := client.QuotaUsage(c.Ctx(), name, api.Query{})
			if err != nil {
				return err
			}
			c.Out.Pairs([]cli.Pair{{Key: "Name", Value: spec.Name}, {Key: "Description", Value: spec.Description}, {Key: "Limits", Value: strconv.Itoa(len(spec.Limits))}})
			if len(spec.Limits) == 0 {
				return nil
			}
			var used cluster.QuotaUsage
			for _, limit := range usage.Used {
				used = limit.RegionLimit.Usage()
			}
			c.Out.Heading("Quota Limits")
			rows := [][]string{{"Region", "Resource", "Used", "Limit"}}
			for _, a := range used.Against(spec) {
				limit := "inf"
				if a.Limit >= 0 {
					limit = strconv.Itoa(a.Limit)
				}
				rows = append(rows, []string{cluster.GlobalRegion, display.QuotaResource(a.Name), fmt.Sprint(a.Used), limit})
			}
			c.Out.Table(rows)
			return nil
		},
	})
}

func quotaDelete(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "delete", Short: "delete a quota that no namespace uses", Args: "NAME", MinArgs: 1, MaxArgs: 1, Example: "cluster quota delete teams",
		Run: cli.DeleteAction((*api.Client).DeleteQuota, "Successfully deleted quota %q!"),
	})
}

func quotaInit(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "init", Short: "create an example quota file", Args: "[FILE]", MaxArgs: 1, NoAgent: true, Example: "cluster quota init\ncluster quota init teams.hcl",
		Run: func(c *cli.Context) error {
			return specfile.WriteExample(c, "quota", "spec.hcl", exampleQuota, "quota apply")
		},
	})
}
