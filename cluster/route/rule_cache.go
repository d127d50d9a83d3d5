package route

// RuleCache keeps parsed rules from one table to the next, because few of thousands change. The zero value is ready
// to use. It is not safe for concurrent use.
type RuleCache struct {
	rules map[ruleText]*parsedRule
	table int // counts the tables
}

type ruleText struct{ protocol, text string }

// parsedRule is a router's rule, with what is derived from it. Only lastTable changes.
type parsedRule struct {
	expr
	problem   string // why the rule is invalid, or ""
	keys      []indexKey
	hosts     []string
	lastTable int
}

func parseRule(r *Router) *parsedRule {
	p := new(parsedRule)
	if r.Protocol != UDP {
		rule, _, fault := parse(r.Protocol, r.Rule)
		if fault != nil {
			return &parsedRule{problem: fault.in(r.Rule)}
		}
		p.expr = rule
	}
	p.keys, p.hosts = indexKeys(p.expr), ruleHosts(p.expr)
	return p
}

// rulesOf returns the rule of each router of the table, and forgets all others.
func (c *RuleCache) rulesOf(t Table) []*parsedRule {
	if c.table++; c.rules == nil {
		c.rules = make(map[ruleText]*parsedRule, len(t.Routers))
	}
	all, used := make([]*parsedRule, len(t.Routers)), 0
	for i := range t.Routers {
		r := &t.Routers[i]
		key := ruleText{r.Protocol, r.Rule}
		if all[i] = c.rules[key]; all[i] == nil {
			all[i] = parseRule(r)
			c.rules[key] = all[i]
		}
		if all[i].lastTable != c.table {
			all[i].lastTable = c.table
			used++
		}
	}
	for key, rule := range c.rules {
		if len(c.rules) == used {
			break
		}
		if rule.lastTable != c.table {
			delete(c.rules, key)
		}
	}
	return all
}
