-- Counts jobs once for each statement instead of each row. Each change of a count leaves a version of its row behind
-- until the transaction ends, so a large batch got slower with each job.
DROP FUNCTION count_jobs CASCADE;

CREATE FUNCTION count_jobs() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF TG_OP != 'INSERT' THEN
    UPDATE wardkeep.job_count AS it SET jobs = it.jobs - gone.jobs
      FROM (SELECT queue, service, state, count(*) AS jobs FROM old_jobs GROUP BY 1, 2, 3) AS gone
      WHERE (it.queue, it.service, it.state) = (gone.queue, gone.service, gone.state);
  END IF;
  IF TG_OP != 'DELETE' THEN
    INSERT INTO wardkeep.job_count AS it SELECT queue, service, state, count(*) FROM new_jobs GROUP BY 1, 2, 3
      ON CONFLICT (queue, service, state) DO UPDATE SET jobs = it.jobs + excluded.jobs;
  END IF;
  RETURN NULL;
END $$;

CREATE TRIGGER jobs_added AFTER INSERT ON job REFERENCING NEW TABLE AS new_jobs
  FOR EACH STATEMENT EXECUTE FUNCTION count_jobs();
CREATE TRIGGER jobs_changed AFTER UPDATE ON job REFERENCING OLD TABLE AS old_jobs NEW TABLE AS new_jobs
  FOR EACH STATEMENT EXECUTE FUNCTION count_jobs();
CREATE TRIGGER jobs_removed AFTER DELETE ON job REFERENCING OLD TABLE AS old_jobs
  FOR EACH STATEMENT EXECUTE FUNCTION count_jobs();
