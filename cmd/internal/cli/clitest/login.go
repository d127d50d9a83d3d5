package clitest

import (
	"encoding/json"
	"net/url"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// signInRoutes returns login handlers that accept every login. The ACL token is named after the
// provider's token.
func (f *Cluster) signInRoutes() map[api.Route]func(string, url.Values, []byte) (any, error) {
	methods := fakeStore[cluster.ACLAuthMethod]{id: func(m *cluster.ACLAuthMethod) string { return m.Name }, initialize: func(m *cluster.ACLAuthMethod) { m.TokenLocality = "local" }}
	rules := fakeStore[cluster.ACLBindingRule]{id: func(r *cluster.ACLBindingRule) string { return r.ID }}
	rules.initialize = func(r *cluster.ACLBindingRule) {
		r.ID, r.CreateTime, r.ModifyTime = f.id(0xc0).String(), Now, Now
	}
	token := func(name string) (any, error) {
		return cluster.ACLToken{AccessorID: f.id(0xa0).String(), SecretID: f.id(0xb0).String(), Name: name, Type: "client", Policies: []string{"deploy-web"}, CreateTime: Now}, nil
	}
	return map[api.Route]func(string, url.Values, []byte) (any, error){
		api.ACLMethodsList: methods.all, api.ACLMethodCreate: methods.write, api.ACLMethodRead: methods.read, api.ACLMethodDelete: methods.drop,
		api.ACLRulesList: rules.all, api.ACLRuleCreate: rules.write, api.ACLRuleRead: rules.read, api.ACLRuleWrite: rules.write, api.ACLRuleDelete: rules.drop,
		api.ACLLogin: func(_ string, _ url.Values, body []byte) (any, error) {
			var asked api.LoginRequest
			if err := json.Unmarshal(body, &asked); err != nil {
				return nil, err
			}
			return token(asked.AuthMethodName + " of " + asked.LoginToken)
		},
		api.ACLAuthURL: func(_ string, _ url.Values, body []byte) (any, error) {
			var asked api.AuthURLRequest
			if err := json.Unmarshal(body, &asked); err != nil {
				return nil, err
			}
			return api.AuthURLResponse{AuthURL: "https://provider.example/?" + url.Values{"state": {"of " + asked.ClientNonce}, "redirect_uri": {asked.RedirectURI}}.Encode()}, nil
		},
		api.ACLCompleteAuth: func(_ string, _ url.Values, body []byte) (any, error) {
			var asked api.CompleteAuthRequest
			if err := json.Unmarshal(body, &asked); err != nil || asked.State != "of "+asked.ClientNonce {
				return nil, cluster.Errorf(cluster.CodeForbidden, "%+v: %v", asked, err)
			}
			return token(asked.AuthMethodName + " of " + asked.Code + " by " + asked.Iss)
		},
	}
}
