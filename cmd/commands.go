// This file defines the command tree, `cluster agent` and `cluster config validate`.

package cmd

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/agent/config"
)

// commands returns the command tree. args is the full command line, which the agent passes on.
func (app *application) commands(args []string) []*cli.Command {
	return append([]*cli.Command{
		app.agentCommand(args),
		app.initCommand(),
		parentCommand("job", "run, inspect, update and stop jobs",
			app.jobRun("run"), app.jobPlan("plan"), app.jobStatus("status"), app.jobWhy(), app.jobStop("stop"), app.jobStart(), app.jobInspect("inspect"), app.jobValidate("validate"), app.jobInit(),
			app.jobHistory(), app.jobRevert(), app.jobPromote(), parentCommand("tag", "manage job version tags", app.jobTagApply(), app.jobTagUnset()),
			app.jobScale(), app.jobScalingEvents(), app.jobAllocs(), app.jobDeployments(), app.jobEval(), app.jobRestart(), app.jobRebalance(), app.jobLogs(),
			app.jobAction(), app.jobDispatch(), parentCommand("periodic", "manage periodic (cron) jobs", app.jobForce())),
		parentCommand("alloc", "inspect allocations, read their logs and run commands in them",
			app.allocStatus("status"), app.allocLogs("logs"), app.allocExec("exec"), app.allocFS(), app.allocSignal(), app.allocChecks(), app.allocStop(), app.allocRestart()),
		parentCommand("node", "inspect, drain and manage nodes", app.nodeStatus("status"), app.nodeAdd(), app.nodeConfig(), app.nodeDrain("drain"), app.nodeEligibility(), app.nodePool(),
			parentCommand("meta", "manage node metadata", app.nodeMetaRead(), app.nodeMetaApply())),
		app.composeCommand(),
		app.portForward(),
		app.events(),
		app.monitorCommand(),
		app.top(),
		app.waitCommand(),
		app.varCommand(),
		parentCommand("volume", "manage persistent volumes", app.volumeCreate(), app.volumeList(), app.volumeStatus(), app.volumeDelete(), app.volumeBackup(), app.volumeBackups(), app.volumeRestore(), app.volumeVerify(), app.volumeCopy(), app.volumeMove(), app.volumeAdopt(), app.volumeRegister(), app.volumeInit(),
			parentCommand("claim", "manage the claims that bind allocations to volumes", app.claimList(), app.claimDelete())),
		parentCommand("image", "build, push and manage container images without a registry", app.imageBuild(), app.imagePush(), app.imageSave(), app.imageList(), app.imageRemove(), app.imageUsage(), app.imagePrune()),
		parentCommand("service", "inspect services and manage network policy", app.serviceList(), app.serviceInfo(), app.serviceAllow(), app.serviceDeny(),
			parentCommand("rule", "list and delete network policy rules", app.serviceRuleList(), app.serviceRuleDelete())),
		parentCommand("ingress", "inspect ingress routes and TLS certificates", app.ingressStatus(), app.ingressCertificate()),
		parentCommand("eval", "inspect evaluations and placement failures", app.evalList(), app.evalStatus("status")),
		parentCommand("deployment", "monitor and control deployments (rolling updates and canaries)", app.deploymentList(), app.deploymentStatus(),
			app.deploymentPromote(), app.deploymentFail(), app.deploymentPause(), app.deploymentResume(), app.deploymentHealth(), app.deploymentUnblock()),
		parentCommand("namespace", "manage namespaces and their limits", app.namespaceApply(), app.namespaceList(), app.namespaceStatus(), app.namespaceInspect(), app.namespaceDelete()),
		parentCommand("quota", "manage resource quotas shared by namespaces", app.quotaApply(), app.quotaList(), app.quotaStatus(), app.quotaInspect(), app.quotaDelete(), app.quotaInit()),
		parentCommand("server", "inspect and remove servers", app.serverMembers("members"), app.serverForceLeave()),
		parentCommand("acl", "manage ACL tokens, policies, roles and auth methods", app.aclBootstrap(),
			parentCommand("policy", "manage ACL policies", app.policyApply(), app.policyList(), app.policyInfo(), app.policyDelete(), app.policySelf()),
			parentCommand("token", "manage ACL tokens", app.tokenCreate(), app.tokenList(), app.tokenInfo(), app.tokenSelf(), app.tokenUpdate(), app.tokenDelete()),
			parentCommand("role", "manage ACL roles", app.roleCreate(), app.roleList(), app.roleInfo(), app.roleUpdate(), app.roleDelete()),
			parentCommand("auth-method", "manage auth methods for identity providers (OIDC and JWT)", app.methodCreate(), app.methodList(), app.methodInfo(), app.methodUpdate(), app.methodDelete()),
			parentCommand("binding-rule", "manage binding rules, which grant permissions at login", app.ruleCreate(), app.ruleList(), app.ruleInfo(), app.ruleUpdate(), app.ruleDelete())),
		app.access(),
		parentCommand("operator", "manage snapshots, Raft, keys and cluster-wide settings", app.operatorAPI(),
			parentCommand("snapshot", "back up and restore the cluster state", app.snapshotSave(), app.snapshotRestore(), app.snapshotInspect()),
			parentCommand("autoscaling", "configure autoscaling", app.autoscalingOn(), app.autoscalingOff(), app.autoscalingStatus(), app.autoscalingSet()),
			parentCommand("autopilot", "check and configure the management of Raft peers", app.autopilotHealth(), app.autopilotGetConfig(), app.autopilotSetConfig()),
			parentCommand("scheduler", "configure the scheduler", app.schedulerGetConfig(), app.schedulerSetConfig()),
			parentCommand("network", "configure the address range of bridge networks", app.networkStatus(), app.networkSet()),
			parentCommand("raft", "inspect and manage Raft peers", app.raftPeers(), app.raftRemove(), app.raftTransfer()),
			parentCommand("member", "list and remove cluster members", app.memberList(), app.memberRemove()),
			parentCommand("gossip", "manage the gossip protocol", parentCommand("keyring", "list and rotate gossip encryption keys", app.keyringList(), app.keyringRotate())), app.rootKeyring()),
		app.fmtCommand(),
		app.joinToken(),
		app.loginCommand(),
		app.logout(),
		parentCommand("config", "validate agent configuration", app.configValidate()),
		app.status(),
		app.problems(),
		app.notifyCommand(),
		app.ui(),
		app.doctor(),
		app.leave(),
		app.recoverCommand(),
		app.upgrade(),
		app.upgradeWatch(),
		app.tunnelProcess(),
		app.ingressProcess(),
		app.gatewayProcess(),
		app.version(),
		app.completion(),
		app.complete(),
	}, app.shortcutCommands()...)
}

// commandGroup is a list of commands under one heading of the help.
type commandGroup struct {
	title string
	names []string
}

// commandGroups sorts the visible top-level commands by purpose, for `cluster -h` and the reference.
var commandGroups = []commandGroup{
	{"Workload Commands", []string{"job", "compose", "alloc", "deployment", "eval", "wait"}},
	{"Data Commands", []string{"var", "volume", "image"}},
	{"Networking Commands", []string{"service", "ingress", "port-forward"}},
	{"Monitoring Commands", []string{"status", "problems", "notify", "top", "events", "monitor", "doctor", "ui"}},
	{"Cluster Management Commands", []string{"init", "agent", "join-token", "node", "server", "upgrade", "leave", "recover", "operator"}},
	{"Access Control Commands", []string{"login", "logout", "access", "acl", "namespace", "quota"}},
	{"Utility Commands", []string{"fmt", "config", "completion", "version"}},
}

// pick returns the group's commands from the top level of the tree, in the group's order.
func (g commandGroup) pick(commands []*cli.Command) []*cli.Command {
	var picked []*cli.Command
	for _, name := range g.names {
		picked = append(picked, findCommand(commands, name))
	}
	return picked
}

// shortcutCommands returns the hidden top-level shortcuts for frequent commands, as in Nomad.
func (app *application) shortcutCommands() []*cli.Command {
	list := []*cli.Command{
		app.jobRun("run"), app.jobPlan("plan"), app.jobStop("stop"), app.jobInspect("inspect"), app.jobValidate("validate"), app.allocLogs("logs"), app.allocExec("exec"),
		app.allocStatus("alloc-status"), app.nodeStatus("node-status"), app.nodeDrain("node-drain"), app.evalStatus("eval-status"), app.serverMembers("server-members"),
	}
	for _, c := range list {
		c.Hidden = true
	}
	return list
}

func (app *application) agentCommand(args []string) *cli.Command {
	return app.newCommand(commandSpec{
		name: "agent", short: "run an agent in the foreground", noAgent: true,
		long: "Every setting has a default. Configuration files (-config) override the defaults, and flags\n" +
			"override the files.\n\n" +
			"Interrupting the agent leaves its tasks running, and the next agent reattaches to them. With\n" +
			"-dev, the tasks stop too. A second interrupt exits immediately.\n\n" +
			"A join token on the command line is briefly visible to other users of the host. To keep it\n" +
			"secret, pass it on standard input, as @FILE or in CLUSTER_JOIN. It is needed only on the first\n" +
			"start.",
		example: "cluster agent -dev\ncluster agent -bootstrap -data-dir /var/lib/cluster -config /etc/cluster.d\n" +
			"cluster agent -check -config /etc/cluster.d\n" +
			"cluster agent -join - < token\ncluster agent -join @/etc/cluster/token",
		flags: agentFlags(),
		run: func(c *cmdContext) error {
			settings, warnings, err := parseAgentFlags(c.Context, app.build.Drivers)
			start := agent.Start{Config: settings, Version: app.build.Version, Warnings: warnings, Args: args, Check: c.Bool("check"), Supervisor: c.Bool("supervisor"),
				Stdout: app.stdout, Stderr: app.stderr}
			if err == nil {
				start.Join, err = c.joinSource(&settings)
			}
			if err != nil {
				for _, w := range warnings {
					c.out.Warn("%s", w)
				}
				if start.Check {
					return &agent.ExitStatus{Status: agent.CheckStatus, Cause: err}
				}
				return err
			}
			return app.runAgent(context.WithoutCancel(c.ctx()), start)
		},
	})
}

func (app *application) configValidate() *cli.Command {
	return app.newCommand(commandSpec{
		name: "validate", short: "validate agent configuration files", args: "FILE|DIR…", minArgs: 1, maxArgs: -1, noAgent: true,
		example: "cluster config validate /etc/cluster.d",
		run: func(c *cmdContext) error {
			settings := config.Default(false, app.getenv)
			settings.Drivers = app.build.Drivers
			warnings, err := settings.Load(c.Args().Slice())
			for _, w := range warnings {
				c.out.Warn("%s", w)
			}
			if err == nil {
				err = settings.Finish()
			}
			if err != nil {
				return err
			}
			c.out.Line("Configuration is valid")
			return nil
		},
	})
}
