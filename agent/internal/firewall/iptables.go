// This file interprets the output of `iptables -S`.

package firewall

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

var quotedText = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

// EvaluateIptables returns the access through a built-in chain, given the output of `iptables -S`.
func EvaluateIptables(listing, chain string, p Packet) Access {
	rules, policyDrops := map[string][]rule{}, false
	for line := range strings.Lines(listing) {
		switch f := strings.Fields(quotedText.ReplaceAllString(line, "text")); {
		case len(f) < 3:
		case f[0] == "-P" && f[1] == chain:
			policyDrops = f[2] == "DROP"
		case f[0] == "-A":
			rules[f[1]] = append(rules[f[1]], parseRule(f[2:], p))
		}
	}
	return evaluate(chain, policyDrops, func(name string) []rule { return rules[name] })
}

var targetVerdicts = map[string]verdict{
	"ACCEPT": verdictAccept, "DROP": verdictDrop, "REJECT": verdictDrop, "RETURN": verdictReturn, "NFQUEUE": verdictUnknown,
}

func parseRule(args []string, p Packet) rule {
	r := rule{match: always}
	for i, option := range args[:len(args)-1] {
		value, m := args[i+1], sometimes
		if !strings.HasPrefix(option, "-") {
			continue
		}
		switch option {
		case "-g":
			r.verdict, r.target = verdictGoto, value
			return r
		case "-j":
			if r.verdict = targetVerdicts[value]; r.verdict == verdictNone {
				r.verdict, r.target = verdictJump, value // a target such as LOG acts as an empty chain
			}
			return r
		case "-m", "--comment":
			continue
		case "-i":
			m = matchInterface(p.In, strings.TrimSuffix(value, "+"), strings.HasSuffix(value, "+"))
		case "-o":
			m = matchInterface(p.Out, strings.TrimSuffix(value, "+"), strings.HasSuffix(value, "+"))
		case "-p":
			m = matchIf(value == p.protocol())
		case "--state", "--ctstate":
			m = matchIf(slices.Contains(strings.Split(value, ","), "NEW"))
		case "--dport", "--dports", "--ports":
			m, r.namesPort = matchIf(listHasPort(value, p.Port)), true
		}
		r.match = min(r.match, m.invertIf(i > 0 && args[i-1] == "!"))
	}
	return r
}

// listHasPort reports whether a list such as "80,8000:8100" has the port.
func listHasPort(list string, port uint16) bool {
	return slices.ContainsFunc(strings.Split(list, ","), func(item string) bool {
		ends := strings.Split(item, ":")
		low, _ := strconv.Atoi(ends[0])
		high, _ := strconv.Atoi(ends[len(ends)-1])
		return low <= int(port) && int(port) <= high
	})
}
