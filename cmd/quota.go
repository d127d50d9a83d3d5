// This file implements `cluster quota`.

package cmd

import (
	_ "embed"
	"fmt"
	"reflect"
	"strconv"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

//go:embed templates/quota.hcl
var exampleQuota string

// limitFlags returns the flags that set a quota's limits.
func limitFlags(of string) []cli.Flag {
	return []cli.Flag{
		&cli.GenericFlag{Name: "cpu", Value: &limitValue{unit: " of MHz"}, Usage: "limit the total CPU of " + of + " to `MHZ`"},
		&cli.GenericFlag{Name: "memory", Value: &limitValue{unit: " of MB"}, Usage: "limit their total memory to `MB`"},
		&cli.GenericFlag{Name: "disk", Value: &limitValue{unit: " of MB"}, Usage: "limit their total disk space to `MB`"},
		&cli.GenericFlag{Name: "instances", Value: &limitValue{}, Usage: "limit their number of allocations to `N`"},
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
func (c *cmdContext) hasLimitFlags() bool {
	return c.IsSet("cpu") || c.IsSet("memory") || c.IsSet("disk") || c.IsSet("instances")
}

// applyQuota applies the limit flags to the named quota, creating it if necessary.
func (c *cmdContext) applyQuota(client *api.Client, name, description string) (warnings string, err error) {
	quota, _, err := client.Quota(c.ctx(), name, api.Query{})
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
	return client.PutQuota(c.ctx(), name, quota)
}

func (app *application) quotaApply() *cli.Command {
	return app.newCommand(commandSpec{
		name: "apply", short: "create or update a quota", args: "NAME|FILE|-", minArgs: 1, maxArgs: 1,
		long: "A quota limits the total resources requested by the jobs of all namespaces that use it. With a\n" +
			"NAME, only the settings given as flags change. With a file, in HCL or API JSON, the whole quota\n" +
			"is replaced. 0 means unlimited, and a negative limit allows nothing.",
		example: "cluster quota apply -memory 65536 -instances 200 teams\ncluster quota apply teams.hcl",
		flags: append(limitFlags("the quota's jobs"), &cli.StringFlag{Name: "description", Usage: "description `TEXT` of a new quota"},
			asJSONFlag()),
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			name, warnings := c.Args().First(), ""
			if isFile(name) {
				if err := c.rejectFlags("set it in the file", "cpu", "memory", "disk", "instances", "description"); err != nil {
					return err
				}
				var spec any
				if spec, name, err = c.readSpec(name, reflect.TypeFor[cluster.QuotaSpec](), new(quotaJSON), "quota"); err == nil {
					warnings, err = client.PutQuota(c.ctx(), name, spec)
				}
			} else {
				warnings, err = c.applyQuota(client, name, c.String("description"))
			}
			if err != nil {
				return err
			}
			c.printWarnings(warnings)
			c.out.Line("Successfully applied quota specification %q!", name)
			return nil
		},
	})
}

func (app *application) quotaList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list quotas", example: "cluster quota list", flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: listAction(api.QuotasList.Path, "No quotas found", (*api.Client).Quotas, []string{"Name", "Description"}, func(q cluster.QuotaSpec) []string {
			return []string{q.Name, q.Description}
		}),
	})
}

func (app *application) quotaInspect() *cli.Command {
	return app.newCommand(commandSpec{
		name: "inspect", short: "print a quota and its usage as JSON", args: "NAME", minArgs: 1, maxArgs: 1, example: "cluster quota inspect teams", flags: []cli.Flag{templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			spec, _, err := client.Quota(c.ctx(), c.Args().First(), api.Query{})
			if err != nil {
				return err
			}
			usage, _, err := client.QuotaUsage(c.ctx(), spec.Name, api.Query{})
			if err != nil {
				return err
			}
			return c.printStructured(struct {
				Spec  *cluster.QuotaSpec
				Usage *api.QuotaUsage
			}{spec, usage})
		},
	})
}

func (app *application) quotaStatus() *cli.Command {
	return app.newCommand(commandSpec{
		name: "status", short: "show a quota's limits and usage", args: "NAME", minArgs: 1, maxArgs: 1, example: "cluster quota status teams", flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			name := c.Args().First()
			if c.wantsStructured() {
				return c.printAPIObject(client, api.QuotaRead.URL(name), api.Query{})
			}
			spec, _, err := client.Quota(c.ctx(), name, api.Query{})
			if err != nil {
				return err
			}
			usage, _, err := client.QuotaUsage(c.ctx(), name, api.Query{})
			if err != nil {
				return err
			}
			c.out.pairs([]pair{{"Name", spec.Name}, {"Description", spec.Description}, {"Limits", strconv.Itoa(len(spec.Limits))}})
			if len(spec.Limits) == 0 {
				return nil
			}
			var used cluster.QuotaUsage
			for _, limit := range usage.Used {
				used = limit.RegionLimit.Usage()
			}
			c.out.Heading("Quota Limits")
			rows := [][]string{{"Region", "Resource", "Used", "Limit"}}
			for _, a := range used.Against(spec) {
				limit := "inf"
				if a.Limit >= 0 {
					limit = strconv.Itoa(a.Limit)
				}
				rows = append(rows, []string{cluster.GlobalRegion, displayResource(a.Name), fmt.Sprint(a.Used), limit})
			}
			c.out.Table(rows)
			return nil
		},
	})
}

func (app *application) quotaDelete() *cli.Command {
	return app.newCommand(commandSpec{
		name: "delete", short: "delete a quota that no namespace uses", args: "NAME", minArgs: 1, maxArgs: 1, example: "cluster quota delete teams",
		run: deleteAction((*api.Client).DeleteQuota, "Successfully deleted quota %q!"),
	})
}

func (app *application) quotaInit() *cli.Command {
	return app.newCommand(commandSpec{
		name: "init", short: "create an example quota file", args: "[FILE]", maxArgs: 1, noAgent: true, example: "cluster quota init\ncluster quota init teams.hcl",
		run: func(c *cmdContext) error { return c.writeExample("quota", "spec.hcl", exampleQuota, "quota apply") },
	})
}
