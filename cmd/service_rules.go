// This file implements the network policy commands: `cluster service allow`, `deny` and `rule`.

package cmd

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

const serviceRulesHelp = "SOURCE and DESTINATION are service names, or '*' (quoted) for all services. -namespace selects\n" +
	"the destination's namespace; write a source in another namespace as NAMESPACE/NAME.\n\n" +
	"Connections are allowed unless a rule denies them. The most specific rule wins: one that names\n" +
	"both services, then the destination only, then the source only, then neither.\n\n"

func (app *application) serviceAllow() *cli.Command {
	return app.newCommand(commandSpec{
		name: "allow", short: "allow connections from one service to another", args: "SOURCE DESTINATION", minArgs: 2, maxArgs: -1,
		long: serviceRulesHelp + "Use this command to make exceptions to a `cluster service deny` rule with '*'.",
		example: "cluster service allow web api\ncluster service allow shop/web api\n" +
			"cluster service allow monitor '*'",
		run: func(c *cmdContext) error { return c.writeServiceRule(cluster.CallsAllowed) },
	})
}

func (app *application) serviceDeny() *cli.Command {
	return app.newCommand(commandSpec{
		name: "deny", short: "deny connections from one service to another", args: "SOURCE DESTINATION", minArgs: 2, maxArgs: -1,
		long: serviceRulesHelp + "A denial takes effect immediately, including for open connections. Rules apply only to\n" +
			"allocations with `mode = \"bridge\"`, because connections from the host network cannot be\n" +
			"attributed to a service.",
		example: "cluster service deny web db\ncluster service deny '*' db",
		run:     func(c *cmdContext) error { return c.writeServiceRule(cluster.CallsDenied) },
	})
}

// serviceRule builds a network policy rule from the arguments.
func (c *cmdContext) serviceRule(action string) (cluster.ServiceRule, error) {
	if c.NArg() != 2 {
		return cluster.ServiceRule{}, fmt.Errorf("read arguments: too many (%d): expected SOURCE and DESTINATION; quote '*' so that the shell does not expand it", c.NArg())
	}
	rule := cluster.ServiceRule{Namespace: c.namespace(cluster.DefaultNamespace), Source: c.Args().Get(0), Destination: c.Args().Get(1), Action: action}
	if rule.Source != cluster.AnyService {
		rule.SourceNamespace = rule.Namespace
	}
	if namespace, name, other := strings.Cut(rule.Source, "/"); other {
		rule.SourceNamespace, rule.Source = namespace, name
	}
	return rule, nil
}

func (c *cmdContext) writeServiceRule(action string) error {
	rule, err := c.serviceRule(action)
	if err == nil {
		err = rule.Check()
	}
	if err != nil {
		return err
	}
	client, err := c.client()
	if err != nil {
		return err
	}
	warnings, err := client.PutServiceRule(c.ctx(), rule)
	if err != nil {
		return err
	}
	c.printWarnings(warnings)
	source, destination := c.Args().Get(0), rule.Destination
	switch may := action == cluster.CallsAllowed; {
	case source == cluster.AnyService && may:
		source = "All services may connect to "
	case source == cluster.AnyService:
		source = "No service may connect to "
	case may:
		source += " may connect to "
	default:
		source += " may not connect to "
	}
	if destination == cluster.AnyService {
		destination = "any other service"
	}
	c.out.Line("%s%s.", source, destination)
	return nil
}

func (app *application) serviceRuleList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list network policy rules", example: "cluster service rule list\ncluster service rule list -namespace '*'",
		flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			if c.wantsStructured() {
				return c.printAPIObject(client, api.ServiceRulesList.Path, api.Query{})
			}
			rules, _, err := client.ServiceRules(c.ctx(), api.Query{})
			if err != nil {
				return err
			}
			if len(rules) == 0 {
				c.out.Line("No rules: all connections between services are allowed")
				return nil
			}
			c.out.Table(c.ruleRows(rules))
			return nil
		},
	})
}

// ruleRows returns a table of rules, with namespaces where they are ambiguous.
func (c *cmdContext) ruleRows(rules []cluster.ServiceRule) [][]string {
	several := c.namespace("") == cluster.AllNamespaces
	rows := [][]string{{"Source", "Destination", "Action"}}
	for _, r := range rules {
		source, destination := r.Source, r.Destination
		if r.Source != cluster.AnyService && (several || r.SourceNamespace != r.Namespace) {
			source = r.SourceNamespace + "/" + source
		}
		if several {
			destination = r.Namespace + "/" + destination
		}
		rows = append(rows, []string{source, destination, r.Action})
	}
	return rows
}

func (app *application) serviceRuleDelete() *cli.Command {
	return app.newCommand(commandSpec{
		name: "delete", short: "delete a network policy rule", args: "SOURCE DESTINATION", minArgs: 2, maxArgs: -1,
		example: "cluster service rule delete web db\ncluster service rule delete '*' db",
		run: func(c *cmdContext) error {
			rule, err := c.serviceRule("")
			if err != nil {
				return err
			}
			client, err := c.client()
			if err != nil {
				return err
			}
			if err := client.DeleteServiceRule(c.ctx(), rule); err != nil {
				return err
			}
			c.out.Line("Rule deleted. Connections that match no other rule are allowed.")
			return nil
		},
	})
}
