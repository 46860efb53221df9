package ops

import (
	"context"
	"fmt"
	"math/big"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/lookup"
	"github.com/outboxd/outboxd/internal/accounting/purge"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
)

// PurgeOptions holds the options of Purge, which sets Select, LoadClocks and OnceParked itself.
type PurgeOptions struct {
	purge.Options
	ErasureOptions
	Table  *config.Table // the only table to purge, or nil for all
	Reason string        // for the audit log
	Warned bool          // the result of WarnBeforePurge
}

// Purge deletes the old rows that are proven delivered. It does not take the lease, so the connector may keep running.
// After an error, the results say what was deleted until then.
func Purge(ctx context.Context, p *wiring.Parts, o PurgeOptions, log *zap.Logger) ([]*purge.TableResult, error) {
	filterErr := p.RefuseFilter("outboxd purge")
	if filterErr != nil && !o.OnlyGiveUp {
		return nil, filterErr
	}
	p.RecallColumns(ctx)
	prover, err := p.NewCommandProver(log)
	if err != nil {
		return nil, err
	}
	defer func() { _ = prover.Close() }()

	// Unverified rows are normally kept. With a boundary (--since or --from-id), the operator vouches for them. The
	// events that were ever in the dead-letter topic remain an exception, because they may have been dropped without
	// being published.
	if !o.Boundary.IsZero() {
		o.OnceParked, err = eventsOnceParked(ctx, p)
		if err != nil {
			return nil, command.BrokersError(err)
		}
	}
	selection := &tableSelection{parts: p, options: o, log: log}
	o.Select = selection.add
	if o.OlderThan > 0 || !o.Boundary.Since.IsZero() {
		o.LoadClocks = selection.loadClocks
	}

	if !o.DryRun { // the audit line is written at the end, so this is the only trace of a purge that is killed
		log.Info("purge started",
			zap.String("actor", command.Actor()),
			zap.String("options", describePurgeOptions(o)),
			zap.String("reason", o.Reason))
	}
	connector, comparer := PurgeConnector(wiring.Maintenance{Parts: p, Log: log}, prover)
	if filterErr != nil { // a survey would find the omitted rows missing
		connector.Open = func(context.Context) (database.Maintenance, error) { return nil, filterErr }
	}
	ids, err := p.NewIDTables(log)
	if err != nil {
		return nil, err
	}
	connector.FindsUnlogged = func(ctx context.Context, t *source.Table, suspects []int64) bool {
		found, err := prover.FindsUnlogged(ctx, ids, t, suspects)
		if err != nil {
			log.Debug("cannot tell whether the log lacks the rows that are kept as unlogged", zap.Stringer("table", t), zap.Error(err))
		}
		return found
	}
	comparer.Thorough = true
	if o.Warned {
		comparer.RuledOut = nil
	}
	var results []*purge.TableResult
	if o.Erases() {
		results, err = erase(ctx, p, connector, o, log)
	} else {
		results, err = purge.Run(ctx, connector, o.Options)
	}
	if err == nil && o.Table != nil && len(selection.tables) == 0 && !o.OnlyGiveUp {
		err = fault.Config(fault.CodeTableMissing, "Correct the name.", nil,
			"--table %s matches no usable table", o.Table)
	}
	if (err == nil || purge.Changed(results)) && !o.DryRun {
		command.Audit(log, "purge", p.Name, describePurgeOptions(o), describePurgeResults(results, err), o.Reason)
	}
	return results, explainPurgeError(ctx, o, err)
}

// PurgeConnector returns what Purge and OUTBOXD_PURGE_AFTER use, and the comparer behind its Compare. It does not connect.
func PurgeConnector(m wiring.Maintenance, prover *evidence.Prover) (purge.Connector, *lookup.RowComparer) {
	p := m.Parts
	comparer := lookup.NewRowComparer(p.Config, p.Topics())
	comparer.Patience = command.OpenTransactionWait
	comparer.LargeObjects = p.FindLargeObjects(preflight.LogTo(m.Log))
	comparer.RuledOut = func(cause *fault.Error) {
		warning := uncompared(cause.Summary(), cause.Fix.Advice())
		if cause.Code == fault.CodeConfig { // the user has chosen a format that cannot be compared, such as one without ids
			m.Log.Info(warning.Found)
			return
		}
		preflight.Log(m.Log, warning)
	}
	connector := purge.Connector{
		Open:       m.Open,
		Warn:       preflight.LogTo(m.Log),
		BeginProof: purge.ProofsOf(prover),
		Stored:     func(ctx context.Context) (purge.Proof, error) { return prover.Stored(ctx) },
		Offsets:    comparer,
		Compare:    comparer.Compare,
		Announce:   m.SavePurgeNote,
		LastPurge:  m.LoadPurgeNote,
		Losses:     m.LossStore(),
		TableFlag:  PurgeTableFlag(p.Config),
	}
	return connector, comparer
}

// PurgeTableFlag returns purge.Connector.TableFlag.
func PurgeTableFlag(c *config.Config) func(*source.Table) string {
	if len(c.Tables) <= 1 && !c.HasPatterns() {
		return nil
	}
	return func(t *source.Table) string {
		if _, err := c.WithTable(t.String()); err != nil { // OUTBOXD_TABLES names it without its schema
			return t.Name
		}
		return t.String()
	}
}

// uncompared returns the warning that purging cannot compare rows with their records. It purges them all the same,
// because it has never needed the right to read.
func uncompared(cause string, fix fault.Advice) preflight.Result {
	return preflight.Warn("table.purge", "purging deletes rows that were not compared with their records, so it notices only the losses that offsets show: "+cause, fix)
}

// PurgeColumnWarnings returns a warning if purging may not read a table's published columns. Its Deleter must have
// been called.
func PurgeColumnWarnings(ctx context.Context, c *config.Config, t database.MaintainedTable) []preflight.Result {
	denial := fault.As(lookup.CheckColumns(ctx, c, t))
	if denial == nil || denial.Code != fault.CodeGrantMissing || !c.PublishesToKafka() {
		return nil
	}
	return []preflight.Result{uncompared(denial.Summary(), denial.Fix.Advice())}
}

// PurgeACLWarnings returns a warning for the event topics that purging may not read.
func PurgeACLWarnings(ctx context.Context, p *wiring.Parts) (warnings []preflight.Result) {
	if !p.PublishesToKafka() {
		return nil
	}
	shortfalls, _ := routing.EventShortfalls(ctx, p.Config, p.Cluster(), "Read") // whatever needs the brokers next reports that
	for _, s := range shortfalls {
		warnings = append(warnings, uncompared(s.String(), p.Cluster().GrantFix("Read", kafkaconn.Topic, s.Names...)))
	}
	return warnings
}

// WarnBeforePurge logs what an operator should see before confirming a purge of one table, or of all if that is nil. It
// reports whether it has warned of rows that cannot be compared, and leaves every error to Purge.
func WarnBeforePurge(ctx context.Context, p *wiring.Parts, only *config.Table, log *zap.Logger) bool {
	ctx, cancel := context.WithTimeout(ctx, command.TimeoutFor(p.Config))
	defer cancel()
	session, err := wiring.Maintenance{Parts: p, Log: log}.Open(ctx)
	if err != nil {
		return false
	}
	defer session.Close()
	var warnings []preflight.Result
	if warning := database.ReplicaDoubtOf(session).Warning; warning != nil {
		preflight.Log(log, *warning)
	}
	for _, t := range session.Tables() {
		if only != nil && !namesTable(*only, t.Table(), p.Source.MySQL()) {
			continue
		}
		if _, err := t.Deleter(ctx, ""); err == nil {
			warnings = append(warnings, PurgeColumnWarnings(ctx, p.Config, t)...)
		}
	}
	warnings = append(warnings, PurgeACLWarnings(ctx, p)...)
	for _, warning := range warnings {
		preflight.Log(log, warning)
	}
	return len(warnings) > 0
}

// explainPurgeError rewords an interruption or a temporary error, to assure the operator that only the intended rows
// were deleted. It returns nil if err is nil.
func explainPurgeError(ctx context.Context, o PurgeOptions, err error) error {
	if err == nil {
		return nil
	}
	assurance := fault.Risk("Only delivered rows were deleted.")
	if o.IncludeLeftOut {
		assurance = fault.Risk("Only delivered and left-out rows were deleted.")
	}
	if ctx.Err() != nil {
		return fault.New(fault.CodeUnfinished, fault.ExitFailure, nil, "the purge was interrupted",
			assurance, fault.Do("Run the command again to delete the rest."))
	}
	if fault.As(err) != nil {
		return err
	}
	err = command.Unreachable(err, "the purge did not finish",
		"Fix the cause, or check that the database and the brokers are reachable. Then run the command again.")
	if f := fault.As(err); f != nil {
		f.Add(assurance)
	}
	return err
}

// tableSelection applies --table. purge.Run calls add for each table, and only then loadClocks.
type tableSelection struct {
	parts   *wiring.Parts
	options PurgeOptions
	log     *zap.Logger

	tables []config.Table // those selected so far
}

// add implements purge.Options.Select.
func (s *tableSelection) add(t *source.Table) (selected bool, _ error) {
	if s.options.Table != nil && !namesTable(*s.options.Table, t, s.parts.Source.MySQL()) {
		return false, nil
	}
	s.tables = append(s.tables, config.Table{Schema: t.Schema, Name: t.Name})
	wantsOneTable := s.options.Table != nil && !s.options.Table.IsPattern()
	if wantsOneTable && len(s.tables) > 1 {
		return false, fault.Config(fault.CodeConfig, "Write each table of OUTBOXD_TABLES with its schema.", nil,
			"--table %s matches more than one table", s.options.Table)
	}
	return true, validateBoundary(s.parts.Config, s.options.Boundary, t)
}

// loadClocks implements purge.Options.LoadClocks for the selected tables. It logs the time zones that it has to assume.
func (s *tableSelection) loadClocks(ctx context.Context) (map[string]creation.Clock, error) {
	narrowed := *s.parts.Config
	if s.options.Table != nil && len(s.tables) > 0 {
		narrowed.Tables = s.tables
	}
	clocks, err := s.parts.For(&narrowed).AsMaintenanceUser().CreationClocks(ctx, s.log)
	if s.options.Boundary.Since.IsZero() {
		// Only --since needs the clocks. Without it, the call serves only to log the time zones that are assumed, so
		// its error is ignored.
		return clocks, nil
	}
	return clocks, err
}

// namesTable reports whether the value of --table refers to t. MySQL may report a name in lower case.
func namesTable(option config.Table, t *source.Table, mysql bool) bool {
	if option.IsPattern() {
		return option.Matches(t.TableName)
	}
	same := func(written, actual string) bool {
		return written == actual || (mysql && strings.ToLower(written) == actual)
	}
	return (option.Schema == "" || same(option.Schema, t.Schema)) && same(option.Name, t.Name)
}

// validateBoundary rejects a --from-id that cannot be compared with the ids of t.
func validateBoundary(c *config.Config, b purge.Boundary, t *source.Table) error {
	if b.FromID == "" {
		return nil
	}
	id, _, err := routing.IDColumns(c)(t)
	if err != nil {
		return err
	}
	_, integer := new(big.Int).SetString(b.FromID, 10)
	column := t.Column(id)
	numericIDs := column >= 0 && t.Columns[column].Kind == source.Number
	if numericIDs && !integer {
		return fault.Config(fault.CodeConfig, "Pass the id of the first row that was left to this connector.", nil,
			"--from-id %.64q is not an integer, but the ids of %s are", b.FromID, t)
	}
	return nil
}

// eventsOnceParked returns the connector's events in the dead-letter topic, by table.
func eventsOnceParked(ctx context.Context, p *wiring.Parts) (evidence.RowIDs, error) {
	events := evidence.RowIDs{}
	if !p.PublishesToKafka() {
		return events, nil
	}
	err := p.NewDeadLetters().AllEvents(ctx, events.Add)
	// A connector that never parks needs no ACL for the topic.
	if fault.Is(err, fault.CodeGrantMissing) && !p.MayPark() {
		return events, nil
	}
	return events, err
}

func describePurgeOptions(o PurgeOptions) string {
	text := fmt.Sprintf("rows older than %s", o.OlderThan)
	if o.OnlyGiveUp {
		text = "no rows"
	}
	if o.Erases() {
		text = strings.TrimSuffix(text, " older than 0s") + " that --aggregate or --where selects"
	}
	if len(o.GiveUp) > 0 {
		text += ", giving up " + strings.Join(o.GiveUp, " and ")
	}
	if since := o.Boundary.Since; !since.IsZero() {
		text += ", unverified rows since " + since.UTC().Format("2006-01-02T15:04:05Z")
	}
	if o.Boundary.FromID != "" {
		text += ", unverified rows from id " + o.Boundary.FromID
	}
	if o.IncludeLeftOut {
		text += ", including left-out rows"
	}
	if o.ArchiveTo != "" {
		text += ", archive " + o.ArchiveTo
	}
	return text
}

func describePurgeResults(results []*purge.TableResult, err error) string {
	var parts []string
	for _, r := range results {
		part := fmt.Sprintf("%s: %d deleted, %d kept", r.Table, r.Deleted, r.Kept.Total())
		if dropped := r.DroppedPartitions(); len(dropped) > 0 {
			part += ", dropped " + strings.Join(dropped, " ")
		}
		parts = append(parts, part)
	}
	if err != nil {
		parts = append(parts, "unfinished")
	}
	return strings.Join(parts, "; ")
}
