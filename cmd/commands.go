package cmd

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/agent/config"
)

// commands is the tree of commands; args is the command line, which an agent passes on.
func (p *program) commands(args []string) []*cli.Command {
	return append([]*cli.Command{
		p.agentCommand(args),
		noun("job", "submit, change, look at and stop jobs",
			p.jobRun("run"), p.jobPlan("plan"), p.jobStatus("status"), p.jobWhy(), p.jobStop("stop"), p.jobStart(), p.jobInspect("inspect"), p.jobValidate("validate"), p.jobInit("init"),
			p.jobHistory(), p.jobRevert(), p.jobPromote(), noun("tag", "tag versions of a job with a name", p.jobTagApply(), p.jobTagUnset()),
			p.jobScale(), p.jobScalingEvents(), p.jobAllocs(), p.jobDeployments(), p.jobEval(), p.jobRestart(), p.jobRebalance(), p.jobLogs(),
			p.jobAction(), p.jobDispatch(), noun("periodic", "work on jobs that the clock launches", p.jobForce())),
		noun("alloc", "look at allocations, the instances of jobs, and into their tasks",
			p.allocStatus("status"), p.allocLogs("logs"), p.allocExec("exec"), p.allocFS(), p.allocSignal(), p.allocChecks(), p.allocStop(), p.allocRestart()),
		noun("node", "list nodes, drain them, keep new work from them", p.nodeStatus("status"), p.nodeDrain("drain"), p.nodeEligibility(), p.nodePool(),
			noun("meta", "write about nodes what constraints and templates ask for", p.nodeMetaRead(), p.nodeMetaApply())),
		p.events(),
		p.monitor(),
		p.top(),
		p.wait(),
		p.variable(),
		noun("volume", "manage persistent volumes", p.volumeCreate(), p.volumeList(), p.volumeStatus(), p.volumeDelete(), p.volumeBackup(), p.volumeRestore(), p.volumeMove(), p.volumeAdopt(), p.volumeRegister(), p.volumeInit(),
			noun("claim", "look at which instances are bound to which data, and free them", p.claimList(), p.claimDelete())),
		noun("image", "give the cluster images, so that it needs no registry", p.imagePush(), p.imageSave(), p.imageList(), p.imageRemove()),
		noun("service", "look at services by name, and say who may call whom", p.serviceList(), p.serviceInfo(), p.serviceAllow(), p.serviceDeny(),
			noun("rule", "list who may call whom, and forget it", p.serviceRuleList(), p.serviceRuleDelete())),
		noun("ingress", "look at how people outside reach services", p.ingressStatus(), p.ingressCertificate()),
		noun("eval", "look at evaluations: what was planned, and what could not be placed", p.evalList(), p.evalStatus("status")),
		noun("deployment", "look at deployments, how far a changed job has come, and steer them", p.deploymentList(), p.deploymentStatus(),
			p.deploymentPromote(), p.deploymentFail(), p.deploymentPause(), p.deploymentResume(), p.deploymentHealth(), p.deploymentUnblock()),
		noun("namespace", "keep jobs apart, and say what those of a team may use", p.namespaceApply(), p.namespaceList(), p.namespaceStatus(), p.namespaceInspect(), p.namespaceDelete()),
		noun("quota", "limits that namespaces share", p.quotaApply(), p.quotaList(), p.quotaStatus(), p.quotaInspect(), p.quotaDelete(), p.quotaInit()),
		noun("server", "look at servers", p.serverMembers("members")),
		noun("acl", "say who may what, in the words of the ecosystem: tokens, policies and roles", p.aclBootstrap(),
			noun("policy", "write sets of rules, and look at them", p.policyApply(), p.policyList(), p.policyInfo(), p.policyDelete(), p.policySelf()),
			noun("token", "make and change tokens", p.tokenCreate(), p.tokenList(), p.tokenInfo(), p.tokenSelf(), p.tokenUpdate(), p.tokenDelete()),
			noun("role", "give several policies one name", p.roleCreate(), p.roleList(), p.roleInfo(), p.roleUpdate(), p.roleDelete()),
			noun("auth-method", "say with which identity providers people and programs sign in", p.methodCreate(), p.methodList(), p.methodInfo(), p.methodUpdate(), p.methodDelete()),
			noun("binding-rule", "say what those get who sign in", p.ruleCreate(), p.ruleList(), p.ruleInfo(), p.ruleUpdate(), p.ruleDelete())),
		p.access(),
		noun("operator", "tools for those who run the cluster", p.operatorAPI(),
			noun("snapshot", "back up the whole cluster, and go back to a backup", p.snapshotSave(), p.snapshotRestore(), p.snapshotInspect()),
			noun("autoscaling", "say whether the cluster changes the counts of groups", p.autoscalingOn(), p.autoscalingOff(), p.autoscalingStatus(), p.autoscalingSet()),
			noun("scheduler", "say how jobs are placed", p.schedulerRead(), p.schedulerWrite()),
			noun("network", "say which addresses allocations have", p.networkStatus(), p.networkSet()),
			noun("raft", "look at the Raft peers, and change them", p.raftPeers(), p.raftRemove(), p.raftTransfer()),
			noun("member", "list the members of the cluster, and remove them", p.memberList(), p.memberRemove()),
			noun("gossip", "tools for the gossip between nodes", noun("keyring", "list and rotate its encryption keys", p.keyringList(), p.keyringRotate())), p.rootKeyring()),
		p.format(),
		p.joinToken(),
		p.loginCommand(),
		p.logout(),
		noun("config", "work on configuration files", p.configValidate()),
		p.status(),
		p.ui(),
		noun("doctor", "find out what does not work, and what to do", p.doctorNetwork()),
		p.leave(),
		p.recover(),
		p.upgrade(),
		p.watchUpgrades(),
		p.tunnelProcess(),
		p.ingressProcess(),
		p.gatewayProcess(),
		p.version(),
		p.completion(),
		p.complete(),
	}, p.shortForms()...)
}

// shortForms are the names that existing users type for frequent commands; help does not list them.
func (p *program) shortForms() []*cli.Command {
	list := []*cli.Command{
		p.jobRun("run"), p.jobPlan("plan"), p.jobStop("stop"), p.jobInspect("inspect"), p.jobValidate("validate"), p.jobInit("init"), p.allocLogs("logs"), p.allocExec("exec"),
		p.allocStatus("alloc-status"), p.nodeStatus("node-status"), p.nodeDrain("node-drain"), p.evalStatus("eval-status"), p.serverMembers("server-members"),
	}
	for _, c := range list {
		c.Hidden = true
	}
	return list
}

func (p *program) agentCommand(args []string) *cli.Command {
	return p.command(verb{
		name: "agent", short: "run a node of the cluster in the foreground", local: true,
		long: "Everything has a default; files of -config change it, flags change that. Interrupting the agent leaves the tasks\n" +
			"running, to be found again at the next start; with -dev they end. A second interruption stops at once.\n" +
			"A join token is a secret that others on this machine see on a command line, for a moment: standard input, @FILE and CLUSTER_JOIN\n" +
			"keep it from them. It is of use at the first start alone; later ones need none.",
		example: "cluster agent -dev\ncluster agent -bootstrap -data-dir /var/lib/cluster -config /etc/cluster.d\n" +
			"cluster agent -check -config /etc/cluster.d\n" +
			"cluster agent -join - < token\ncluster agent -join @/etc/cluster/token",
		flags: agentFlags(),
		run: func(c *call) error {
			settings, warnings, err := parseAgentFlags(c.Context, p.build.Drivers)
			start := agent.Start{Config: settings, Version: p.build.Version, Warnings: warnings, Args: args, Check: c.Bool("check"), Supervisor: c.Bool("supervisor"),
				Stdout: p.stdout, Stderr: p.stderr}
			if err == nil {
				start.Join, err = c.joinSource(&settings)
			}
			if err != nil {
				for _, w := range warnings {
					c.out.warn("%s", w)
				}
				if start.Check {
					return &agent.ExitStatus{Status: agent.CheckStatus, Cause: err}
				}
				return err
			}
			return p.agent(context.WithoutCancel(c.ctx()), start)
		},
	})
}

func (p *program) configValidate() *cli.Command {
	return p.command(verb{
		name: "validate", short: "check configuration files of the agent", args: "FILE|DIR…", min: 1, max: -1, local: true,
		example: "cluster config validate /etc/cluster.d",
		run: func(c *call) error {
			settings := config.Default(false, p.getenv)
			settings.Drivers = p.build.Drivers
			warnings, err := settings.Load(c.Args().Slice())
			for _, w := range warnings {
				c.out.warn("%s", w)
			}
			if err == nil {
				err = settings.Finish()
			}
			if err != nil {
				return err
			}
			c.out.line("Configuration is valid")
			return nil
		},
	})
}
