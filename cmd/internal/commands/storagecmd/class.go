// Package storagecmd implements `cluster storage`.
package storagecmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/cli/shareflags"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/text/bytesize"
	"github.com/cluster/cluster/server/api"
)

// Command returns `cluster storage`.
func Command(app *cli.App) *cli.Command {
	return cli.ParentCommand("storage", "manage the storage classes of volumes",
		cli.ParentCommand("class", "manage the places for new volumes: local, replicated, or a share",
			classAdd(app), classList(app), classTest(app), classDefault(app), classRemove(app)))
}

// withClass runs a command whose first argument is the name of a class.
func withClass(run func(c *cli.Context, client *api.Client, name string) error) func(*cli.Context, *api.Client) error {
	return func(c *cli.Context, client *api.Client) error {
		if c.Args().First() == "" { // the request would match no route, as on an old server
			return errors.New("read arguments: the name is empty")
		}
		return run(c, client, c.Args().First())
	}
}

func classAdd(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "add", Short: "test a share, and store it as a storage class", Args: "NAME SHARE", MinArgs: 2, MaxArgs: 2,
		Long: "Each volume of the class is a directory in the share. The class is stored if at least one node can\n" +
			"write to the share.\n\n" + shareflags.Help,
		Example: "cluster storage class add nas nfs://nas.example.org/export/cluster\n" +
			"cluster storage class add -credentials-file smb.txt -o vers=3.1.1 office smb://files/cluster\n" +
			"cluster storage class add -default ceph /mnt/cephfs",
		Flags: append(shareflags.Flags(), shareflags.FailoverFlag(string(cluster.FailoverFenced)),
			&cli.BoolFlag{Name: "default", Usage: "make it the default class"},
			&cli.BoolFlag{Name: "replace", Usage: "replace all settings of an existing class, including its credentials"}),
		RunWithClient: withClass(addClass),
	})
}

func addClass(c *cli.Context, client *api.Client, name string) error {
	config, err := readClass(c)
	if err != nil {
		return fmt.Errorf("add storage class %q: %w", cli.TruncateInput(name), err)
	}
	results, err := client.PutStorageClass(c.Ctx(), name, config, c.Bool("replace"))
	if err != nil {
		return err
	}
	if len(results) > 0 { // a repeated request has none
		printResults(c, results)
		c.Out.Line("")
	}
	if slices.ContainsFunc(results, hasFailed) {
		c.Out.Warn("tasks cannot use the class on the nodes that failed: fix them, and run `cluster storage class test %s`", name)
	}
	if slices.ContainsFunc(config.Share.Options, func(o string) bool { return o == "soft" || o == "softerr" }) {
		c.Out.Warn("with the mount option soft, writes fail while the server is unreachable, which can corrupt files: remove it")
	}
	if config.Failover == cluster.FailoverLease {
		c.Out.Warn("its volumes fail over on the lease alone, so a partitioned node that returns can overwrite newer data: prefer a watchdog")
	}
	c.Out.Line("Stored storage class %q: %s", name, &config.Share)
	if c.Bool("default") {
		return setDefault(c, client, name, 0)
	}
	if !c.Bool("replace") {
		c.Out.Line("Create a volume in it with `cluster volume create -class %s -name NAME`", name)
	}
	return nil
}

func readClass(c *cli.Context) (config api.StorageClassConfig, _ error) {
	config.Failover = cluster.VolumeFailover(c.String("failover"))
	if err := config.Failover.Validate(); err != nil {
		return config, err
	}
	share, credentials, err := shareflags.Read(c, c.Args().Get(1))
	if err != nil {
		return config, err
	}
	if config.Share = *share; credentials != nil {
		config.Credentials = *credentials
	} else if share.Type == cluster.ShareSMB {
		c.Out.Warn("the class has no credentials, so nodes mount the share as a guest")
	}
	return config, nil
}

func hasFailed(result api.ShareTestResult) bool { return result.Error != "" }

func printResults(c *cli.Context, results []api.ShareTestResult) {
	rows := [][]string{{"Node", "Result"}}
	for _, result := range results {
		rows = append(rows, []string{result.Node, cmp.Or(termfmt.OneLine(result.Error), "ok")})
	}
	c.Out.Table(rows)
}

func classList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list storage classes", Example: "cluster storage class list",
		Long:  "Volumes are counted in all namespaces that you may read, or in -namespace.",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			all, _, err := client.StorageClasses(c.Ctx(), api.Query{Namespace: resolve.LookupNamespace(c)})
			if err != nil {
				return err
			}
			if c.WantsStructured() {
				return c.PrintStructured(all)
			}
			rows := [][]string{{"Name", "Default", "Volumes", "Share", "Options", "Failover"}}
			for _, class := range all {
				rows = append(rows, classRow(class))
			}
			c.Out.Table(rows)
			return nil
		},
	})
}

func classRow(class api.StorageClass) []string {
	isDefault := strconv.FormatBool(class.Default)
	if class.CapacityBytes > 0 {
		isDefault += " (" + termfmt.Bytes(class.CapacityBytes) + " each)"
	}
	row := []string{class.Name, isDefault, strconv.Itoa(class.Volumes)}
	if class.Share == nil {
		return append(row, "", "", "")
	}
	share := class.Share.String()
	if class.HasCredentials {
		share += " (with credentials)"
	}
	return append(row, share, strings.Join(class.Share.Options, ","), string(cmp.Or(class.Failover, cluster.FailoverFenced)))
}

func classTest(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "test", Short: "have the nodes mount a class's share and write to it", Args: "NAME", MinArgs: 1, MaxArgs: 1,
		Long:    "Up to 32 nodes create and remove a directory. The exit status is 1 if any of them fails.",
		Example: "cluster storage class test nas", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: withClass(func(c *cli.Context, client *api.Client, name string) error {
			results, err := client.TestStorageClass(c.Ctx(), name)
			if err != nil {
				return err
			}
			if slices.ContainsFunc(results, hasFailed) {
				err = fmt.Errorf("test storage class %q: not all nodes can use it", name)
			}
			if c.WantsStructured() {
				return cmp.Or(c.PrintStructured(results), err)
			}
			printResults(c, results)
			return err
		}),
	})
}

func classDefault(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "default", Short: "select the class of new volumes that request none", Args: "NAME", MinArgs: 1, MaxArgs: 1,
		Long:    "Existing volumes stay in their class: see `cluster volume move -class`.",
		Example: "cluster storage class default nas\ncluster storage class default -capacity 10GB replicated\ncluster storage class default local",
		Flags:   []cli.Flag{&cli.StringFlag{Name: "capacity", Usage: "for the class replicated, the `SIZE` of volumes that request none, such as 10GB"}},
		RunWithClient: withClass(func(c *cli.Context, client *api.Client, name string) error {
			capacity, ok := bytesize.Parse(strings.ToUpper(strings.TrimSpace(cmp.Or(c.String("capacity"), "0"))))
			if !ok {
				return fmt.Errorf("read flag -capacity: expected a number and a unit, such as 10GB, got %q", cli.TruncateInput(c.String("capacity")))
			}
			return setDefault(c, client, name, capacity)
		}),
	})
}

func setDefault(c *cli.Context, client *api.Client, name string, capacity int64) error {
	if err := client.SetDefaultStorageClass(c.Ctx(), name, api.DefaultClassRequest{CapacityBytes: capacity}); err != nil {
		return err
	}
	c.Out.Line("Storage class %q is the default for new volumes", name)
	return nil
}

func classRemove(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "remove", Short: "remove a storage class, and keep the files in its share", Args: "NAME", MinArgs: 1, MaxArgs: 1,
		Long: "A class that is the default or has volumes cannot be removed.", Example: "cluster storage class remove nas",
		RunWithClient: withClass(func(c *cli.Context, client *api.Client, name string) error {
			if err := client.DeleteStorageClass(c.Ctx(), name); err != nil {
				return err
			}
			c.Out.Line("Removed storage class %q. No files were deleted", name)
			return nil
		}),
	})
}
