package supervise

import "context"

// Errand is the former name of [Exec].
//
// Deprecated: Use [Exec].
type Errand = Exec

// Run is the former name of [Client.Exec].
//
// Deprecated: Use [Client.Exec].
func (c *Client) Run(ctx context.Context, e Exec) (Exit, error) {
	return c.Exec(ctx, e)
}

// Held is the former name of [InheritedSocket].
//
// Deprecated: Use [InheritedSocket].
type Held = InheritedSocket

// Guarded is the former name of [FenceSpec].
//
// Deprecated: Use [FenceSpec].
type Guarded = FenceSpec

// ErrEnded is the former name of [ErrExited].
//
// Deprecated: Use [ErrExited].
var ErrEnded = ErrExited
