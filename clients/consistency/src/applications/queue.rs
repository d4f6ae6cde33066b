//! The queue workload: clients add jobs, and claim the oldest with `FOR UPDATE SKIP LOCKED`.

use checkers::applications::queue::{DONE, WAITING};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio_postgres::Client;

use super::recorder::{Recorder, run};
use crate::levels::Isolation;
use crate::session::{Session, number, rows};

pub const FORMS: [&str; 3] = ["new job", "claim in one statement", "claim before DELETE"];

pub fn schema(prefix: &str) -> String {
    format!(
        "drop table if exists {prefix}job, {prefix}job_done;
         create table {prefix}job (id bigint primary key);
         create table {prefix}job_done (attempt bigint primary key, job bigint not null)"
    )
}

/// Fails while a job is locked. A job whose lock outlives its worker is as good as lost.
pub fn final_rows(prefix: &str) -> String {
    format!(
        "select id, id, {WAITING} from {prefix}job for update nowait;
         select attempt, job, {DONE} from {prefix}job_done"
    )
}

pub async fn step(recorder: &Recorder, session: &mut Session, random: &mut StdRng) {
    let prefix = &recorder.prefix;
    // With more claims than jobs, the queue stays short and the workers compete.
    let form = if random.random_bool(0.4) { 0 } else { random.random_range(1..FORMS.len()) };
    let (id, in_block) = (recorder.invoke(FORMS[form], 1), random.random_bool(0.5));
    let claim = format!("select id from {prefix}job order by id limit 1 for update skip locked");
    let (outcome, jobs) = match form {
        0 => {
            let add = format!("insert into {prefix}job values ({id}) returning id");
            run(session, &[add], in_block).await
        }
        1 => {
            let work = format!(
                "with claimed as (delete from {prefix}job where id = ({claim}) returning id)
                 insert into {prefix}job_done select {id}, id from claimed returning job"
            );
            run(session, &[work], in_block).await
        }
        _ => {
            let body = async |client: &Client| {
                let jobs = rows(client, &claim).await?;
                for job in jobs.iter().map(|row| number(row, 0)) {
                    let work = format!("insert into {prefix}job_done values ({id}, {job})");
                    rows(client, &work).await?;
                    rows(client, &format!("delete from {prefix}job where id = {job}")).await?;
                }
                Ok(jobs)
            };
            session.transact(Isolation::ReadCommitted.begin(), body).await
        }
    };
    if jobs.is_some_and(|jobs| jobs.is_empty()) {
        recorder.history.borrow_mut().writes[id as usize].rows = 0;
    }
    recorder.complete(id, session, &outcome);
}
