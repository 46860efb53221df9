package pipeline

// EndsOf is [evidence.Recorder.EndsOf].
func (e *Engine) EndsOf(topic string) []int64 { return e.status.recorder.EndsOf(topic) }
