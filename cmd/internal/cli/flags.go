// This file defines the flags that several command groups share.

package cli

import "fmt"

// ConnectionFlags returns the flags that select and authenticate to an agent. All commands share
// them.
func ConnectionFlags() []Flag {
	return []Flag{
		&StringFlag{Name: "address", Usage: "agent address: a `URL` or unix://PATH (CLUSTER_ADDR)", Category: generalFlagsCategory},
		&StringFlag{Name: "namespace", Usage: "target `NAMESPACE`; * lists all namespaces (CLUSTER_NAMESPACE)", Category: generalFlagsCategory},
		&StringFlag{Name: "region", Usage: "target `REGION`; only global is supported (CLUSTER_REGION)", Category: generalFlagsCategory},
		&StringFlag{Name: "token", Usage: "ACL token `SECRET` (CLUSTER_TOKEN)", Category: generalFlagsCategory},
		&StringFlag{Name: "ca-cert", Usage: "CA certificate `FILE` to verify the agent with (CLUSTER_CACERT)", Category: generalFlagsCategory},
		// These hidden flags exist for compatibility with Nomad. docs/reference/cli.md lists them.
		&StringFlag{Name: "ca-path", Usage: "`DIR` of CA certificates to verify the agent with (CLUSTER_CAPATH)", Category: generalFlagsCategory, Hidden: true},
		&StringFlag{Name: "client-cert", Usage: "client certificate `FILE` for mutual TLS (CLUSTER_CLIENT_CERT)", Category: generalFlagsCategory, Hidden: true},
		&StringFlag{Name: "client-key", Usage: "private key `FILE` of the client certificate (CLUSTER_CLIENT_KEY)", Category: generalFlagsCategory, Hidden: true},
		&StringFlag{Name: "tls-server-name", Usage: "server `NAME` to expect in the agent's certificate (CLUSTER_TLS_SERVER_NAME)", Category: generalFlagsCategory, Hidden: true},
		&BoolFlag{Name: "tls-skip-verify", Aliases: []string{"insecure"}, Usage: "do not verify the agent's certificate (CLUSTER_SKIP_VERIFY)", Category: generalFlagsCategory, Hidden: true},
	}
}

const generalFlagsCategory = "General"

// NoColorFlag returns -no-color, which every command has.
func NoColorFlag() Flag {
	return &BoolFlag{Name: "no-color", Usage: "disable colored output (NO_COLOR)", Category: generalFlagsCategory}
}

// JSONFlag returns -json. See [Context.WantsStructured].
func JSONFlag() Flag { return &BoolFlag{Name: "json", Usage: "print the output as JSON"} }

// VerboseFlag returns -verbose, for commands that shorten IDs.
func VerboseFlag() Flag { return &BoolFlag{Name: "verbose", Usage: "print full IDs"} }

// PolicyOverrideFlag exists for scripts written for Nomad's Sentinel policies.
func PolicyOverrideFlag() Flag {
	return &BoolFlag{Name: "policy-override", Usage: "accepted for compatibility; Sentinel policies are not supported"}
}

// WarnPolicyOverride warns that -policy-override has no effect, if it is set.
func (c *Context) WarnPolicyOverride() {
	if c.Bool("policy-override") {
		c.Out.Warn("-policy-override has no effect: Sentinel policies are not supported")
	}
}

// DetachFlag returns -detach, for commands that monitor their change.
func DetachFlag() Flag {
	return &BoolFlag{Name: "detach", Usage: "print the evaluation ID and return immediately"}
}

// NoShutdownDelayFlag returns -no-shutdown-delay, for commands that stop allocations.
func NoShutdownDelayFlag() Flag {
	return &BoolFlag{Name: "no-shutdown-delay", Usage: "signal the tasks without waiting for shutdown_delay; requests in flight may fail"}
}

// RejectFlags fails if any of the flags is set together with a file.
func (c *Context) RejectFlags(instead string, names ...string) error {
	for _, name := range names {
		if c.IsSet(name) {
			return fmt.Errorf("read flag -%s: cannot be combined with a file: %s", name, instead)
		}
	}
	return nil
}

// ApplyFlag replaces a setting with value if the flag is given.
func ApplyFlag[T any](c *Context, flag string, setting *T, value T) {
	if c.IsSet(flag) {
		*setting = value
	}
}
