package evidence

import "context"

// StoredState returns the state of the stored checkpoint. It proves nothing about any row, so it needs no database.
func (p *Prover) StoredState(ctx context.Context) (*State, error) {
	saved, err := p.load(ctx)
	if err != nil {
		return nil, err
	}
	return Load(saved)
}
