package network

import (
	"slices"
	"testing"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"
)

// iptables-save and iptables-restore preserve a rule's meaning but not its encoding.
func TestAcceptRuleMatchesIptablesEncodings(t *testing.T) {
	ownRules := acceptRule{In: "cl-", DNS: true}.expressions()[0] // the rule for UDP port 53
	head, tail := ownRules[:2], ownRules[len(ownRules)-2:]
	payload := &expr.Payload{OperationType: expr.PayloadLoad, DestRegister: reg1, Base: expr.PayloadBaseNetworkHeader, Offset: 9, Len: 1}
	match := func(to ...uint16) []expr.Any {
		return exprList(&expr.Match{Name: "udp", Info: &xt.Udp{SrcPorts: [2]uint16{0, 65535}, DstPorts: [2]uint16{to[0], to[1]}}})
	}
	for name, c := range map[string]struct {
		rule []expr.Any
		same bool
	}{
		"the agent's encoding": {ownRules, true},
		"newer iptables":       {slices.Concat(head, exprList(payload), matchEqual(unix.IPPROTO_UDP), loadDstPort(reg1), matchEqual(0, 53), tail), true},
		"older iptables":       {slices.Concat(head, matchL4Proto(unix.IPPROTO_UDP), match(53, 53), tail), true},
		"several ports":        {slices.Concat(head, matchL4Proto(unix.IPPROTO_UDP), match(53, 54), tail), false},
		"another port":         {slices.Concat(head, exprList(payload), matchEqual(unix.IPPROTO_UDP), loadDstPort(reg1), matchEqual(0, 54), tail), false},
		"somebody's more":      {slices.Concat(head, tail), false},
	} {
		if got := sameRule(&nftables.Rule{Exprs: c.rule}, ownRules); got != c.same {
			t.Errorf("%s: sameRule = %v, want %v", name, got, c.same)
		}
	}
	if drop := append(exprList(&expr.Counter{}), verdictExpr(expr.VerdictDrop, "")...); !isTerminalRule(&nftables.Rule{Exprs: drop}) || isTerminalRule(&nftables.Rule{Exprs: ownRules}) || isTerminalRule(&nftables.Rule{Exprs: exprList(&expr.Counter{})}) {
		t.Error("isTerminalRule must be true only for the unconditional drop rule")
	}
}

func TestOperatorChainIsReportedUntilItAcceptsAllocations(t *testing.T) {
	host := newTestHost(t)
	t.Cleanup(host.flushRules)
	for _, step := range []struct {
		command  string
		problems int
	}{
		{"add table inet mine; add chain inet mine forward { type filter hook forward priority 0; }", 0},
		{"add rule inet mine forward log reject", 1},
		{`insert rule inet mine forward iifname "cl-*" accept`, 1},
		{`insert rule inet mine forward oifname "cl-*" accept`, 0},
	} {
		host.command("nft", step.command)
		if problems, err := host.FirewallProblems(); err != nil || len(problems) != step.problems {
			t.Errorf("after %s: %q, %v; want %d problems", step.command, problems, err, step.problems)
		}
	}
}
