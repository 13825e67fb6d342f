//! What `chmod` makes of a mode: a new one (`0644`), or single permissions given and taken (`u+rw-x,g-w`).

/// A change of permission bits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModeChange {
    /// What goes.
    taken: u32,
    /// What comes, after that.
    given: u32,
}

/// Bits that can be changed: set-id and sticky bits never are.
const PERMISSIONS: u32 = 0o777;

impl ModeChange {
    /// `None`: it is neither octal digits nor a list of permissions.
    pub fn parse(text: &[u8]) -> Option<Self> {
        if text.first()?.is_ascii_digit() {
            let digits = std::str::from_utf8(text).ok().filter(|digits| digits.len() <= 5)?;
            let mode = u32::from_str_radix(digits, 8).ok().filter(|mode| *mode <= 0o7777)?;
            return Some(Self {
                taken: PERMISSIONS,
                given: mode & PERMISSIONS,
            });
        }
        let mut change = Self { taken: 0, given: 0 };
        for clause in text.split(|byte| *byte == b',') {
            change.add(clause)?;
        }
        Some(change)
    }

    /// Adds `ug+rw-x`; who is not named is everybody.
    fn add(&mut self, clause: &[u8]) -> Option<()> {
        let named = clause.iter().take_while(|byte| b"ugoa".contains(byte)).count();
        let (who, actions) = clause.split_at(named);
        let who = who.iter().fold(0, |whose, byte| {
            whose
                | match byte {
                    b'u' => 0o700,
                    b'g' => 0o070,
                    b'o' => 0o007,
                    _ => PERMISSIONS,
                }
        });
        let who = if who == 0 { PERMISSIONS } else { who };
        let mut gives = None;
        for byte in actions {
            let bits = match byte {
                b'+' | b'-' => {
                    gives = Some(*byte == b'+');
                    continue;
                }
                b'r' => 0o444,
                b'w' => 0o222,
                b'x' => 0o111,
                // WinSCP names them wherever it lists permissions.
                b's' | b't' => 0,
                _ => return None,
            } & who;
            if gives? {
                self.given |= bits;
            } else {
                self.given &= !bits;
                self.taken |= bits;
            }
        }
        gives.map(|_| ())
    }

    /// The mode that comes of another.
    pub fn of(&self, mode: u32) -> u32 {
        mode & !self.taken | self.given
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_are_changed_as_chmod_changes_them() {
        for (change, before, after) in [
            ("0644", 0o755, 0o644),
            ("644", 0o755, 0o644),
            ("00755", 0o600, 0o755),
            ("4755", 0o600, 0o755),
            ("u+x", 0o644, 0o744),
            ("g-w,o-rwx", 0o666, 0o640),
            ("u+rw-x,g-w", 0o170, 0o650),
            ("a+r", 0o200, 0o644),
            ("-x", 0o755, 0o644),
            ("u-x,u+x", 0o644, 0o744),
            ("u+x,u-x", 0o644, 0o644),
            ("u+rw-xs,g+r-ws,o-wt", 0o777, 0o655),
            ("u+s,o+t", 0o1644, 0o1644),
        ] {
            let parsed = ModeChange::parse(change.as_bytes()).unwrap();
            assert_eq!(parsed.of(before), after, "{change} of {before:o}");
        }
        for none in [
            "",
            "9",
            "77777",
            "000000644",
            "u",
            "u=rw",
            "rw",
            "u+X",
            "u+r,,g+r",
            "u+r,",
        ] {
            assert_eq!(ModeChange::parse(none.as_bytes()), None, "{none}");
        }
    }
}
