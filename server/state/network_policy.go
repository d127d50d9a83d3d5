package state

import (
	"encoding/json"

	"github.com/cluster/cluster/cluster"
)

// metaServiceRules is the key of all rules about who may call whom: []cluster.ServiceRule. Nodes wait for its change. Once written it stays.
const metaServiceRules = "services/rules"

// ServiceRules are the rules about who may call whom, in order.
func (sn *Snapshot) ServiceRules() ([]cluster.ServiceRule, error) {
	rules, _, err := readMeta[[]cluster.ServiceRule](&sn.stateData, metaServiceRules)
	if rules == nil {
		return nil, err
	}
	return *rules, err
}

// ServiceRulesKey is the key of the rules, to wait for their change.
func ServiceRulesKey() Key { return MetaKey(metaServiceRules) }

// PutServiceRules is the change that stores these rules, without those of namespaces that are gone.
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
	return MetaSwap{Key: metaServiceRules, Old: sn.Meta(metaServiceRules), New: text}, err
}
