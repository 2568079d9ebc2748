package mesh

// parsedBackends are backends by id while their rows are read. No snapshot has them yet, so they may be changed.
type parsedBackends map[string]*Backend

func (all parsedBackends) find(id string) (*Backend, bool) {
	b, ok := all[id]
	return b, ok
}

var errDuplicateID = &FieldError{Field: "id", Message: "the same id occurs twice in this table: delete one of the two rows, and make this column the primary key to prevent duplicates"}

// parseBackends returns the backends in the tables about backends, with their options. It leaves out a backend with an
// option that restricts access and cannot be used. The services must have been added before.
func (s *Snapshot) parseBackends(rows Rows, named []option) parsedBackends {
	all := s.readBackends(rows.Backends)
	seen := make(map[string]bool, len(rows.Options))
	extend(s, backendOptions, rows.Options, func(id string) (*Backend, bool) {
		if seen[id] && id != "" { // only the first row counts
			s.addProblem(backendOptions.Name, clip(id), errDuplicateID)
			return nil, false
		}
		seen[id] = true
		return all.find(id)
	})
	s.applyPOPs(all, rows.Pops)
	for i, row := range rows.Registrations {
		if err := all.addRegistration(row); err != nil {
			s.addProblem(registrations.Name, rowName(row, i), err)
		}
	}
	for id := range applyOptions(named, all.find) {
		delete(all, id)
	}
	for _, o := range named {
		if b, ok := all.find(o.key); ok {
			s.dropUnusableOptions(b)
		}
	}
	s.checkTLSBackends(all)
	return all
}

// readBackends returns the valid rows of the table backends, with what they inherit from their services.
func (s *Snapshot) readBackends(rows [][]any) parsedBackends {
	all := make(parsedBackends, len(rows))
	for i, row := range rows {
		b := new(Backend)
		if errs := readRow(backends, b, row); errs != nil {
			s.addProblem(backends.Name, rowName(row, i), errs)
			continue
		}
		if all[b.ID] != nil {
			s.addProblem(backends.Name, b.ID, errDuplicateID)
			continue
		}
		if service, ok := s.BackendService(b.App); ok {
			b.applyService(service, row)
		}
		all[b.ID] = b
	}
	return all
}
