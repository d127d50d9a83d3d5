package template

// The limits of one render. Real templates stay far below them.
const (
	maxText           = 4 << 20   // bytes of template text
	maxActions        = 100_000   // actions in the template
	maxBlocks         = 1_000     // depth of nested blocks
	maxStack          = 10_000    // depth of nested blocks across template calls; each call counts as templateCallSteps
	maxDepth          = 200       // depth of nested lists and maps
	maxOutput         = 16 << 20  // bytes of output
	maxValueBytes     = 32 << 20  // total bytes of the values that functions return
	maxIterations     = 1_000_000 // per loop
	maxWork           = 3_000_000 // steps: one per piece of text, callSteps per call, and one per 100 bytes processed
	maxProbes         = 1_000
	callSteps         = 5
	templateCallSteps = 10
)

// budget is the remaining allowance of a render.
type budget struct {
	work       int // steps
	valueBytes int
}

func (r *renderer) spend(work int) error {
	work++
	r.remaining.work -= work
	if r.remaining.work < 0 {
		return permanentErrorf("the template did not finish and was stopped after %d million steps", maxWork/1_000_000)
	}
	if r.remaining.work&0xff < work && r.ctx.Err() != nil {
		return permanentErrorf("the template took too long and was stopped")
	}
	return nil
}

func (r *renderer) allocate(bytes int) error {
	if bytes > r.remaining.valueBytes {
		return permanentErrorf("the template allocates more than %d MB: create fewer values, or read less data", maxValueBytes>>20)
	}
	r.remaining.valueBytes -= bytes
	return nil
}

// limitedOutput collects the rendered text. Each write costs a step, so that every loop terminates.
type limitedOutput struct {
	r    *renderer
	text []byte
	line int // of the last step marker
}

func (o *limitedOutput) Write(p []byte) (int, error) {
	if steps := o.r.parsed.stepBuffer; len(p) == 0 && cap(p) > 0 && &p[:1][0] == &steps[0] {
		o.line = cap(p)
	}
	if err := o.r.spend(0); err != nil {
		return 0, o.stop("%s", err)
	}
	if len(o.text)+len(p) > maxOutput {
		return 0, o.stop("the output exceeds the limit of %d MB: templates are for configuration; use an artifact block for larger files", maxOutput>>20)
	}
	o.text = append(o.text, p...)
	return len(p), nil
}

func (o *limitedOutput) stop(format string, args ...any) error {
	return permanentErrorf("line %d: "+format, append([]any{max(1, o.line)}, args...)...)
}
