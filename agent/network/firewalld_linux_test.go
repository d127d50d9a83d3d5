package network

import (
	"bufio"
	"fmt"
	"os/exec"
	"strings"
	"testing"
)

// TestOwnedFirewalldTableIsReported keeps a table open in `nft -i`, as firewalld 2.2 does in its own
// process, and then adds the rules that firewalld generates for the trusted zone.
func TestOwnedFirewalldTableIsReported(t *testing.T) {
	host := newTestHost(t)
	owner := exec.Command("nft", "-i")
	stdin, err := owner.StdinPipe()
	check(t, err)
	stdout, err := owner.StdoutPipe()
	check(t, err)
	check(t, owner.Start())
	t.Cleanup(func() {
		stdin.Close()
		check(t, owner.Wait())
	})
	output := bufio.NewScanner(stdout)
	run := func(commands string) {
		t.Helper()
		fmt.Fprintf(stdin, "%s\nlist tables inet\n", commands)
		for output.Scan() && strings.TrimPrefix(output.Text(), "nft> ") != "table inet firewalld" {
		}
	}
	run(`add table inet firewalld { flags owner; }
add chain inet firewalld filter_FORWARD_POLICIES
add chain inet firewalld filter_FORWARD { type filter hook forward priority 10; }
add rule inet firewalld filter_FORWARD ct state established,related accept
add rule inet firewalld filter_FORWARD jump filter_FORWARD_POLICIES
add rule inet firewalld filter_FORWARD reject
add rule inet firewalld filter_FORWARD_POLICIES iifname "cl-tunnel2" accept
add rule inet firewalld filter_FORWARD_POLICIES oifname "cl-*" counter`)
	expectProblem := func(want string) {
		t.Helper()
		if all, err := host.FirewallProblems(); err != nil || strings.Join(all, "; ") != want {
			t.Errorf("got %q, %v; want %q", all, err, want)
		}
	}
	const problem = "firewalld rejects traffic from allocations in bridge mode: run `firewall-cmd --permanent --zone=trusted " +
		"--add-interface=cl-+ --add-interface=cl-tunnel && firewall-cmd --reload`"
	expectProblem(problem)
	id, made := host.join()
	host.serveName(host.client, "server", 80)
	host.expect(made.Namespace, client4, 80, "")
	if got := host.FirewallWarning(); got != problem {
		t.Errorf("warning = %q, want %q", got, problem)
	}

	run(`add rule inet firewalld filter_FORWARD_POLICIES iifname "cl-tunnel" accept`)
	expectProblem(strings.Replace(problem, " --add-interface=cl-tunnel", "", 1))
	run(`add rule inet firewalld filter_FORWARD_POLICIES iifname "cl-*" accept`)
	expectProblem("")
	host.expect(made.Namespace, client4, 80, "server 192.0.2.1")
	check(t, host.Leave(t.Context(), id))
	if got := host.FirewallWarning(); got != "" {
		t.Errorf("without networks, the warning is %q; want none", got)
	}

	run("flush chain inet firewalld filter_FORWARD_POLICIES")
	expectProblem(problem)
	run("add chain inet firewalld filter_FWD_trusted\nadd rule inet firewalld filter_FORWARD_POLICIES goto filter_FWD_trusted")
	expectProblem("")
}
