//! The request rates that the operator has set for principals.

use std::collections::BTreeMap;
use std::time::Duration;

use bramah_machine::Principal;
use bramah_wire::v1;
use bramah_wire::v1::failure::Code;

use super::rate_limiter::RateLimiter;

/// A principal that has paused may make the requests of this time at once.
const BURST: Duration = Duration::from_secs(1);

/// A single call waits this long at most, because many clients do not retry.
const MAX_DELAY: Duration = Duration::from_secs(2);

const OTHERS: &str = "*";
const ANONYMOUS: &str = "anonymous";

pub struct PrincipalRates(BTreeMap<String, (u32, RateLimiter<String>)>);

impl PrincipalRates {
    pub fn new(rates: &[(String, u32)]) -> Self {
        Self(
            rates
                .iter()
                .map(|(name, rate)| (name.clone(), (*rate, RateLimiter::new(*rate, BURST))))
                .collect(),
        )
    }

    /// Waits until a call may begin. `user` is that of etcd's Auth.
    pub async fn wait(&self, principal: &Principal, user: Option<&str>) -> Result<(), v1::Failure> {
        let delay = self.delay(principal, user, MAX_DELAY)?;
        if !delay.is_zero() {
            Box::pin(tokio::time::sleep(delay)).await;
        }
        Ok(())
    }

    /// Refuses a call that cannot begin now. A stream must not wait, because it also carries keep-alives.
    pub fn admit(&self, principal: &Principal) -> Result<(), v1::Failure> {
        self.delay(principal, None, Duration::ZERO).map(drop)
    }

    fn delay(
        &self,
        principal: &Principal,
        user: Option<&str>,
        most: Duration,
    ) -> Result<Duration, v1::Failure> {
        if self.0.is_empty() || principal.is_superuser() {
            return Ok(Duration::ZERO);
        }
        let name = [user.unwrap_or_default(), principal.name()].into_iter().find(|name| !name.is_empty());
        let name = name.unwrap_or(ANONYMOUS);
        let Some((rate, limiter)) = self.0.get(name).or_else(|| self.0.get(OTHERS)) else {
            return Ok(Duration::ZERO);
        };
        limiter.admit(name.to_owned(), 1, most).map_err(|delay| v1::Failure {
            code: Code::Overloaded.into(),
            message: format!(
                "{name} is limited to {rate} requests a second on this replica (`principal_rates`); slow down"
            ),
            retry_after_ms: delay.as_millis() as u32 + 1,
            ..v1::Failure::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_principal_has_its_own_rate() {
        let rates = PrincipalRates::new(&[("ann".to_owned(), 100), ("*".to_owned(), 10)]);
        let admitted = |principal: Principal| (0..500).filter(|_| rates.admit(&principal).is_ok()).count();
        let named = |name| Principal::named(name).expect("a name");
        let all = [named("ann"), named("ben"), named("cy"), Principal::anonymous(), Principal::superuser()];
        assert_eq!(all.map(admitted), [101, 11, 11, 11, 500]);
        let began = tokio::time::Instant::now();
        rates.wait(&Principal::anonymous(), Some("ann")).await.expect("it only waits");
        assert_eq!(began.elapsed().as_millis(), 10);
    }
}
