package template

// What a render may use. Real templates stay far below.
const (
	maxText           = 4 << 20   // bytes of the template itself
	maxActions        = 100_000   // and the actions in it
	maxBlocks         = 1_000     // blocks in each other
	maxStack          = 10_000    // blocks in each other, with those of the templates that use each other; such a use counts as templateCallSteps
	maxDepth          = 200       // lists and maps in each other
	maxOutput         = 16 << 20  // bytes of the text that comes out
	maxValueBytes     = 32 << 20  // bytes of all values that its functions make
	maxIterations     = 1_000_000 // of one loop
	maxWork           = 3_000_000 // steps: a piece of text is one, a call callSteps, and what it handles one for each hundred bytes
	maxProbes         = 1_000
	callSteps         = 5
	templateCallSteps = 10
)

// budget is what a render may still use.
type budget struct {
	work       int // steps
	valueBytes int // bytes of values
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

// limitedOutput is where the text goes. Each write is a step, so that a loop ends whatever it does.
type limitedOutput struct {
	r    *renderer
	text []byte
	line int // of the last step that was added to the template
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
