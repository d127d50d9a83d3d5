package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/e2e/lan"
	"github.com/cluster/cluster/server/backup"
)

// machineActions are the commands of multi-host scripts that do not support negation with "!".
var machineActions = map[string]struct {
	least int // minimum number of arguments
	do    func(*multiHostEnv, []string) error
}{
	"machines":   {1, (*multiHostEnv).machines},
	"start":      {2, (*multiHostEnv).start},
	"join":       {3, (*multiHostEnv).join},
	"restart":    {1, (*multiHostEnv).restart},
	"ready":      {1, (*multiHostEnv).ready},
	"poweroff":   {1, (*multiHostEnv).powerOff},
	"crash":      {2, (*multiHostEnv).crash},
	"terminate":  {1, (*multiHostEnv).terminate},
	"suspend":    {1, (*multiHostEnv).suspend},
	"resume":     {1, (*multiHostEnv).resume},
	"readdress":  {1, (*multiHostEnv).readdress},
	"inherit":    {2, (*multiHostEnv).inherit},
	"cut":        {1, (*multiHostEnv).cut},
	"loss":       {1, (*multiHostEnv).loss},
	"delay":      {1, (*multiHostEnv).delay},
	"mtu":        {1, (*multiHostEnv).mtu},
	"block":      {2, (*multiHostEnv).block},
	"heal":       {0, (*multiHostEnv).heal},
	"pause":      {1, (*multiHostEnv).pause},
	"eventually": {4, (*multiHostEnv).eventually},
	"holds":      {5, (*multiHostEnv).holds},
	"runs":       {2, (*multiHostEnv).runs},
	"where":      {2, (*multiHostEnv).where},
	"leader":     {1, (*multiHostEnv).leader},
	"other":      {1, (*multiHostEnv).other},
	"leads":      {0, (*multiHostEnv).leads},
	"tasks":      {3, (*multiHostEnv).tasks},
	"killtask":   {2, (*multiHostEnv).killTask},
	"background": {4, (*multiHostEnv).background},
	"await":      {1, (*multiHostEnv).await},
	"sighup":     {1, (*multiHostEnv).sighup},
	"limit":      {3, (*multiHostEnv).limit},
	"engine":     {1, (*multiHostEnv).engine},
	"nonftables": {1, (*multiHostEnv).noNftables},
	"image":      {1, (*multiHostEnv).image},
	"token":      {3, (*multiHostEnv).token},
	"upstream":   {3, (*multiHostEnv).upstream},
	"disk":       {2, (*multiHostEnv).disk},
	"fill":       {1, (*multiHostEnv).fill},
	"free":       {1, (*multiHostEnv).free},
	"freeze":     {1, (*multiHostEnv).freeze},
	"thaw":       {1, (*multiHostEnv).thaw},
	"damage":     {4, (*multiHostEnv).damage},
	"ext4":       {2, (*multiHostEnv).ext4},
	"xfs":        {2, (*multiHostEnv).xfs},
	"faildisk":   {2, (*multiHostEnv).failDisk},
	"resumedisk": {1, (*multiHostEnv).resumeDisk},
	"flood":      {2, (*multiHostEnv).flood},
	"nat":        {1, (*multiHostEnv).nat},
	"startload":  {4, (*multiHostEnv).startLoad},
	"stopload":   {1, (*multiHostEnv).stopLoad},
}

func machineCommands() map[string]func(*testscript.TestScript, bool, []string) {
	all := map[string]func(*testscript.TestScript, bool, []string){
		"set": cmdSet, "lines": cmdLines, "sequence": cmdSequence, "build": cmdBuild, "unseal": cmdUnseal, "slow": cmdSlow,
		"on": func(ts *testscript.TestScript, neg bool, args []string) {
			cmdProbe(ts, neg, append([]string{"on"}, args...))
		},
		"dig": func(ts *testscript.TestScript, neg bool, args []string) {
			cmdProbe(ts, neg, append([]string{"dig"}, args...))
		},
		"browse": func(ts *testscript.TestScript, neg bool, args []string) {
			cmdProbe(ts, neg, append([]string{"browse"}, args...))
		},
	}
	for name, verb := range machineActions {
		all[name] = func(ts *testscript.TestScript, neg bool, args []string) {
			usage(ts, !neg && len(args) >= verb.least, name+": see the comment of TestMachines")
			ts.Check(verb.do(multiHostOf(ts), args))
		}
	}
	return all
}

func cmdUnseal(ts *testscript.TestScript, neg bool, args []string) {
	usage(ts, !neg && len(args) == 3, "unseal BACKUP PASSPHRASE FILE")
	archive, err := backup.Read([]byte(ts.ReadFile(args[0])))
	ts.Check(err)
	passphrase, err := backup.Passphrase([]byte(ts.ReadFile(args[1])))
	ts.Check(err)
	contents, err := archive.Open(passphrase)
	ts.Check(err)
	ts.Check(os.WriteFile(ts.MkAbs(args[2]), contents.State, 0o600))
}

// cmdProbe runs a probe as a command.
func cmdProbe(ts *testscript.TestScript, neg bool, args []string) {
	s := multiHostOf(ts)
	stdout, stderr, err := s.probe(context.Background(), args)
	s.printOutput(stdout, stderr)
	exit, output := errors.AsType[*exec.ExitError](err)
	switch {
	case err != nil && !output, output && !exit.Exited(), output && !neg:
		ts.Fatalf("%s: %v", strings.Join(args, " "), err)
	case err == nil && neg:
		ts.Fatalf("%s succeeded", strings.Join(args, " "))
	}
}

func copyFile(from, to string) ([]byte, error) {
	// Use cp: if this process had the file open for writing during a fork, executing it could fail
	// with ETXTBSY.
	return exec.Command("cp", "--remove-destination", from, to).CombinedOutput()
}

func (e *multiHostEnv) machines(names []string) error {
	c := fleet.Config{Dir: e.dir, Program: e.program, Env: []string{markerEnv + "=" + e.dir}}
	if names[0] == "-6" {
		c.LAN.Networks, names = append(c.LAN.Networks, lan.IPv6), names[1:]
	}
	e.Fleet = fleet.New(e.t, c)
	for _, name := range names {
		if _, err := e.Node(name); err != nil {
			return err
		}
		if own := filepath.Join(e.dir, name+".hcl"); exists(own) {
			if _, err := copyFile(own, filepath.Join(e.dir, name, "agent.hcl")); err != nil {
				return err
			}
		}
	}
	return nil
}

func (e *multiHostEnv) start(args []string) error {
	flags := args[2:]
	if i := slices.Index(flags, "-alone"); i >= 0 {
		flags[i] = "-bootstrap"
	} else if !e.bootstrapped {
		flags = append(flags, "-bootstrap")
	}
	e.bootstrapped = true
	return e.node(args[0]).Start(fleet.Role(args[1]), flags...)
}

func (e *multiHostEnv) join(args []string) error {
	role := fleet.Role(args[1])
	token, err := e.node(args[2]).Token(context.Background(), role)
	if err != nil {
		return err
	}
	return e.node(args[0]).Join(role, token)
}

func (e *multiHostEnv) token(args []string) error {
	token, err := e.node(args[1]).Token(context.Background(), fleet.Role(args[2]))
	e.ts.Setenv(args[0], token)
	return err
}

func (e *multiHostEnv) restart(args []string) error {
	var flags []string
	if i := slices.Index(args, "--"); i >= 0 {
		args, flags = args[:i], args[i+1:]
	}
	e.forEachNode(args, func(n *fleet.Node) error { return n.Start("", flags...) })
	return nil
}

func (e *multiHostEnv) ready(args []string) error {
	e.forEachNode(args, func(n *fleet.Node) error { return n.Ready(context.Background()) })
	return nil
}

func (e *multiHostEnv) powerOff(args []string) error {
	e.forEachNode(args, (*fleet.Node).PowerOff)
	return nil
}

func (e *multiHostEnv) crash(args []string) error { return e.node(args[0]).Crash(args[1]) }

func (e *multiHostEnv) terminate(args []string) error {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	e.forEachNode(args, func(n *fleet.Node) error { return n.Terminate(ctx) })
	return nil
}

func (e *multiHostEnv) sighup(args []string) error { return e.node(args[0]).Signal(syscall.SIGHUP) }

func (e *multiHostEnv) suspend(args []string) error { return e.node(args[0]).Suspend() }

func (e *multiHostEnv) resume(args []string) error {
	e.node(args[0]).Resume()
	return nil
}

func (e *multiHostEnv) readdress(args []string) error {
	for _, name := range args {
		if err := e.node(name).Readdress(); err != nil {
			return err
		}
	}
	return nil
}

func (e *multiHostEnv) inherit(args []string) error {
	return e.node(args[0]).Inherit(e.node(args[1]).Machine)
}

func (e *multiHostEnv) cut(args []string) error {
	if len(args) == 3 && (args[1] == "from" || args[1] == "to") {
		a, b := e.node(args[0]).Machine, e.node(args[2]).Machine
		e.LAN.Set(a, b, lan.Condition{Cut: true})
		if args[1] == "from" {
			e.LAN.Set(b, a, lan.Condition{Cut: true})
		}
		return nil
	}
	for _, name := range args {
		e.node(name).CutOff()
	}
	return nil
}

// nodesOrAll returns the named nodes, or all if names is empty.
func (e *multiHostEnv) nodesOrAll(names []string) []*fleet.Node {
	if len(names) == 0 {
		return e.Nodes()
	}
	var all []*fleet.Node
	for _, name := range names {
		all = append(all, e.node(name))
	}
	return all
}

func (e *multiHostEnv) loss(args []string) error {
	part, err := strconv.ParseFloat(args[0], 64)
	for _, n := range e.nodesOrAll(args[1:]) {
		n.SetLoss(part)
	}
	return err
}

func (e *multiHostEnv) delay(args []string) error {
	d, err := time.ParseDuration(args[0])
	for _, n := range e.nodesOrAll(args[1:]) {
		n.Delay(d)
	}
	return err
}

func (e *multiHostEnv) limit(args []string) error {
	percent, percentErr := strconv.Atoi(args[1])
	megabytes, megabytesErr := strconv.Atoi(args[2])
	if err := errors.Join(percentErr, megabytesErr); err != nil {
		return err
	}
	return e.node(args[0]).Limit(percent, megabytes)
}

func (e *multiHostEnv) mtu(args []string) error {
	largest, err := strconv.Atoi(args[0])
	for _, n := range e.nodesOrAll(args[1:]) {
		n.LimitMTU(largest)
	}
	return err
}

func (e *multiHostEnv) nat(args []string) error {
	rest := slices.DeleteFunc(slices.Clone(args), func(a string) bool { return a == "-symmetric" })
	for _, name := range rest {
		if err := e.node(name).PutBehindNAT(lan.Router{Symmetric: len(rest) < len(args)}); err != nil {
			return err
		}
	}
	return nil
}

func (e *multiHostEnv) block(args []string) error {
	for _, text := range args[1:] {
		text, packets := strings.CutSuffix(text, "/udp")
		port, err := strconv.ParseUint(text, 10, 16)
		if err != nil {
			return err
		}
		block := e.node(args[0]).Block
		if packets {
			block = e.node(args[0]).BlockPackets
		}
		block(uint16(port))
	}
	return nil
}

func (e *multiHostEnv) heal(args []string) error {
	if len(args) == 0 {
		e.LAN.Heal()
	}
	for _, name := range args {
		e.node(name).Heal()
	}
	return nil
}

func (e *multiHostEnv) pause(args []string) error {
	d, err := time.ParseDuration(args[0])
	<-time.After(d)
	return err
}

func (e *multiHostEnv) eventually(args []string) error {
	limit := waitTimeout
	if d, err := time.ParseDuration(args[0]); err == nil {
		limit, args = d, args[1:]
	}
	pattern, err := regexp.Compile("(?m)" + args[0])
	if err != nil {
		return err
	}
	var stdout, stderr string
	start := time.Now()
	err = fleet.Wait(context.Background(), limit, strings.Join(args, " "), func(ctx context.Context) error {
		stdout, stderr, _ = e.probe(ctx, args[1:]) // only the output matters
		if !pattern.MatchString(stdout + stderr) {
			// Most probes start a process, so a long wait would take CPU time from the agents.
			<-time.After(min(time.Since(start)/10, 500*time.Millisecond))
			return errors.New("no match")
		}
		return nil
	})
	e.printOutput(stdout, stderr)
	return err
}

func (e *multiHostEnv) holds(args []string) error {
	d, err := time.ParseDuration(args[0])
	if err != nil {
		return err
	}
	pattern, err := regexp.Compile("(?m)" + args[1])
	if err != nil {
		return err
	}
	for end, i := time.Now().Add(d), 1; time.Now().Before(end); i++ {
		stdout, stderr, err := e.probe(context.Background(), args[2:])
		if !pattern.MatchString(stdout + stderr) {
			e.printOutput(stdout, stderr)
			return fmt.Errorf("%v before the end, at the %dth look, it does not hold (%v)", time.Until(end), i, err)
		}
		<-time.After(100 * time.Millisecond)
	}
	return nil
}

func (e *multiHostEnv) runs(args []string) error {
	want, err := strconv.Atoi(args[1])
	if err != nil {
		return err
	}
	not := args[2:]
	return fleet.Wait(context.Background(), waitTimeout, strings.Join(args, " "), func(ctx context.Context) error {
		placed, err := e.Placed(ctx, args[0])
		if err != nil {
			return err
		}
		for _, node := range placed {
			if len(not) > 0 && slices.Contains(not[1:], node) {
				return fmt.Errorf("there are %v", placed)
			}
		}
		if len(placed) != want {
			return fmt.Errorf("there are %v", placed)
		}
		return nil
	})
}

func (e *multiHostEnv) where(args []string) error {
	job, index, ok := strings.Cut(args[1], "[")
	placed, err := e.Placed(context.Background(), job)
	if err != nil {
		return err
	}
	node := placed[job+"."+job+"["+index]
	if !ok || node == "" {
		return fmt.Errorf("%s runs nowhere: there are %v", args[1], placed)
	}
	e.ts.Setenv(args[0], node)
	return nil
}

// awaitLeader waits for a leader that is not one of the named nodes.
func (e *multiHostEnv) awaitLeader(not []string) (leader *fleet.Node, err error) {
	err = fleet.Wait(context.Background(), waitTimeout, "a leader", func(ctx context.Context) (err error) {
		leader, err = e.Leader(ctx)
		if err == nil && slices.Contains(not, leader.Name) {
			err = fmt.Errorf("%s leads", leader.Name)
		}
		return err
	})
	return leader, err
}

func (e *multiHostEnv) leader(args []string) error {
	leader, err := e.awaitLeader(nil)
	if err == nil {
		e.ts.Setenv(args[0], leader.Name)
	}
	return err
}

func (e *multiHostEnv) leads(args []string) error {
	_, err := e.awaitLeader(args)
	return err
}

func (e *multiHostEnv) other(args []string) error {
	for _, n := range e.Nodes() {
		if n.Running() && !slices.Contains(args[1:], n.Name) {
			e.ts.Setenv(args[0], n.Name)
			return nil
		}
	}
	return errors.New("there is no other machine")
}

func (e *multiHostEnv) tasks(args []string) error {
	want, err := strconv.Atoi(args[2])
	if err != nil {
		return err
	}
	n := e.node(args[0])
	return fleet.Wait(context.Background(), waitTimeout, strings.Join(args, " "), func(context.Context) error {
		if count := n.Tasks(args[1]); count != want {
			return fmt.Errorf("there are %d", count)
		}
		return nil
	})
}

func (e *multiHostEnv) killTask(args []string) error {
	killed := 0
	for _, pid := range e.node(args[0]).TaskIDs(args[1]) {
		if syscall.Kill(pid, syscall.SIGKILL) == nil {
			killed++
		}
	}
	if killed == 0 {
		return fmt.Errorf("no process has %q", args[1])
	}
	return nil
}

func (e *multiHostEnv) background(args []string) error {
	out, err := os.Create(filepath.Join(e.dir, args[0]+".out"))
	if err != nil {
		return err
	}
	defer out.Close()
	if args[1] != "on" {
		return errors.New("usage: background NAME on NODE PROGRAM ARG…")
	}
	cmd := e.commandOn(context.Background(), args[2:])
	cmd.Stdout, cmd.Stderr = out, &bytes.Buffer{}
	if err := cmd.Start(); err != nil {
		return err
	}
	b := &backgroundCmd{cmd: cmd, done: make(chan struct{})}
	e.backgrounds[args[0]] = b
	go func() { b.err = cmd.Wait(); close(b.done) }()
	return nil
}

func (e *multiHostEnv) await(args []string) error {
	b := e.backgrounds[args[0]]
	if b == nil {
		return fmt.Errorf("nothing named %s was started", args[0])
	}
	return b.await(args[0])
}

func (e *multiHostEnv) noNftables(args []string) error {
	e.node(args[0]).WithoutNftables()
	return nil
}

func (e *multiHostEnv) engine(args []string) error {
	return e.node(args[0]).Engine(context.Background())
}

func (e *multiHostEnv) image(args []string) error {
	const name = "cluster.test/machines:1" // with a tag other than latest, no registry is contacted
	e.ts.Setenv("IMAGE", name)
	return e.node(args[0]).Image(context.Background(), name, binaries.hello)
}

// upstream starts a DNS server on a host, and makes it the resolver of all agents that start later.
func (e *multiHostEnv) upstream(args []string) error {
	ctx, stop := context.WithCancel(context.Background())
	e.ts.Defer(stop)
	resolver := e.node(args[0])
	for _, n := range e.Nodes() {
		line := fmt.Sprintf("nameserver %s\n", resolver.Address())
		if err := os.WriteFile(filepath.Join(n.Dir, "resolv.conf"), []byte(line), 0o644); err != nil {
			return err
		}
	}
	return resolver.Upstream(ctx, args[1], e.node(args[2]).Address())
}
