// Package firewall reads the host's firewall rules and predicts whether they accept a new
// connection. Rules that it cannot interpret count in favor of the connection, so it can miss a
// block, but does not invent one. It also has what the agent's own nftables tables share.
package firewall

import (
	"fmt"
	"strings"
)

// Packet is the first packet of a connection, from and to any address.
type Packet struct {
	IPv6, UDP bool
	Port      uint16 // of the destination; 0 stands for a port that no rule names
	In, Out   string // interfaces; "" means any but loopback and the agent's own
}

func (p Packet) protocol() string {
	if p.UDP {
		return "udp"
	}
	return "tcp"
}

// matchInterface compares an interface of a [Packet] with a rule's name, or prefix if isWildcard.
func matchInterface(have, name string, isWildcard bool) match {
	if have != "" {
		return matchIf(have == name || isWildcard && strings.HasPrefix(have, name))
	}
	if name == "lo" || strings.HasPrefix(name, "clt") || strings.HasPrefix(name, "cl") && isWildcard {
		return never
	}
	return sometimes
}

// Access says which clients a chain accepts.
type Access int

// The levels of access, from the lowest.
const (
	Closed     Access = iota
	Restricted        // only addresses or interfaces that are trusted regardless of the port
	Open              // all clients, or those that a rule for this port selects

	openedByPort // Open, even if the chain is called for only some clients
)

// match says whether a condition holds for a [Packet]. The match of several is their minimum.
type match int

const (
	never     match = iota
	sometimes       // it depends on something unknown, such as the client's address
	always
)

func matchIf(holds bool) match {
	if holds {
		return always
	}
	return never
}

func (m match) invertIf(invert bool) match {
	if invert {
		return always - m
	}
	return m
}

type verdict int

const (
	verdictNone verdict = iota
	verdictAccept
	verdictDrop
	verdictReturn
	verdictJump
	verdictGoto
	verdictUnknown // such as a verdict map or a userspace queue
)

// rule is a firewall rule, with its conditions applied to one [Packet].
type rule struct {
	match     match
	namesPort bool
	verdict   verdict
	target    string // the chain of a jump or goto
}

// evaluate returns the access through a base chain. rulesOf returns the rules of a chain.
func evaluate(base string, policyDrops bool, rulesOf func(chain string) []rule) Access {
	result := evaluator{rulesOf, map[string]outcome{}}.chain(base)
	if result.returns && !policyDrops {
		return Open
	}
	return min(result.access, Open)
}

// outcome is the best that a packet can get from a chain.
type outcome struct {
	access  Access
	returns bool // some packets return to the calling chain
}

type evaluator struct {
	rulesOf func(chain string) []rule
	done    map[string]outcome
}

func (e evaluator) chain(name string) outcome {
	if _, seen := e.done[name]; !seen {
		e.done[name] = outcome{returns: true} // ends a loop
		e.done[name] = e.rules(e.rulesOf(name))
	}
	return e.done[name]
}

func (e evaluator) rules(all []rule) (result outcome) {
	for _, r := range all {
		if r.match == never || r.verdict == verdictNone {
			continue
		}
		access, continues := Closed, r.match == sometimes
		switch r.verdict {
		case verdictAccept:
			access = Open
		case verdictUnknown:
			access = openedByPort
		case verdictReturn:
			result.returns = true
		case verdictJump:
			called := e.chain(r.target)
			access, continues = called.access, continues || called.returns
		case verdictGoto:
			called := e.chain(r.target)
			access, result.returns = called.access, result.returns || called.returns
		}
		if access > Closed && r.namesPort {
			access = openedByPort
		} else if access == Open && r.match == sometimes {
			access = Restricted
		}
		if result.access = max(result.access, access); !continues {
			return result
		}
	}
	result.returns = true
	return result
}

// Block describes a firewall that keeps clients from a port.
type Block struct {
	Firewall string // such as "ufw"
	Command  string // opens the port
	Partial  bool   // see Restricted
}

// iptablesBlock describes a block by the INPUT chain of program, which ufw may manage.
func iptablesBlock(program string, hasChain func(string) bool, p Packet) Block {
	if hasChain("ufw-user-input") || hasChain("ufw6-user-input") {
		return Block{Firewall: "ufw", Command: fmt.Sprintf("ufw allow %d/%s", p.Port, p.protocol())}
	}
	return Block{Firewall: program, Command: fmt.Sprintf("%s -I INPUT -p %s --dport %d -j ACCEPT", program, p.protocol(), p.Port)}
}
