// This file stores the network policy, the rules for calls between services.

package state

import (
	"encoding/json"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
)

// ServiceRules returns the network policy rules, in order.
func (sn *Snapshot) ServiceRules() ([]cluster.ServiceRule, error) {
	rules, _, err := readMeta[[]cluster.ServiceRule](&sn.stateData, metakey.ServiceRules)
	if rules == nil {
		return nil, err
	}
	return *rules, err
}

// ServiceRulesKey returns the watch key for the network policy.
func ServiceRulesKey() Key { return MetaKey(metakey.ServiceRules) }

// PutServiceRules returns the change that stores the rules, without those that refer to deleted
// namespaces.
func (sn *Snapshot) PutServiceRules(rules []cluster.ServiceRule) (MetaSwap, error) {
	next := []cluster.ServiceRule{}
	for _, r := range rules {
		if sn.Namespace(r.Namespace) != nil && (r.Source == cluster.AnyService || sn.Namespace(r.SourceNamespace) != nil) {
			next = append(next, r)
		}
	}
	if len(next) > cluster.MaxServiceRules {
		return MetaSwap{}, cluster.Errorf(cluster.CodeRejected, "write service rule: the limit of %d rules is reached: use * to cover several services with one rule", cluster.MaxServiceRules)
	}
	text, err := json.Marshal(next)
	return MetaSwap{Key: metakey.ServiceRules, Old: sn.Meta(metakey.ServiceRules), New: text}, err
}
