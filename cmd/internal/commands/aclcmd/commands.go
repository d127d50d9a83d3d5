// Package aclcmd implements `cluster acl`.
package aclcmd

import "github.com/cluster/cluster/cmd/internal/cli"

// Command returns `cluster acl`.
func Command(app *cli.App) *cli.Command {
	return cli.ParentCommand("acl", "manage ACL tokens, policies, roles and auth methods",
		aclBootstrap(app),
		cli.ParentCommand("policy", "manage ACL policies",
			policyApply(app),
			policyList(app),
			policyInfo(app),
			policyDelete(app),
			policySelf(app),
		),
		cli.ParentCommand("token", "manage ACL tokens",
			tokenCreate(app),
			tokenList(app),
			tokenInfo(app),
			tokenSelf(app),
			tokenUpdate(app),
			tokenDelete(app),
		),
		cli.ParentCommand("role", "manage ACL roles",
			roleCreate(app),
			roleList(app),
			roleInfo(app),
			roleUpdate(app),
			roleDelete(app),
		),
		cli.ParentCommand("auth-method", "manage auth methods for identity providers (OIDC and JWT)",
			methodCreate(app),
			methodList(app),
			methodInfo(app),
			methodUpdate(app),
			methodDelete(app),
		),
		cli.ParentCommand("binding-rule", "manage binding rules, which grant permissions at login",
			ruleCreate(app),
			ruleList(app),
			ruleInfo(app),
			ruleUpdate(app),
			ruleDelete(app),
		),
	)
}
