//! Where a node is: `region/dc/rack`. Placement of replicas and the durability rule count data centres by it.

pub use crate::limits::LOCALITY_PART_MAX;
use std::fmt;
use std::str::FromStr;

/// Where a node is. Two nodes are in the same data centre if both `region` and `dc` are equal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Locality {
    /// Region, for example `eu`.
    pub region: String,
    /// Data centre within the region.
    pub dc: String,
    /// Rack within the data centre.
    pub rack: String,
}

/// Why a text is not a locality.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "locality {value:?} is not region/dc/rack: three parts of 1 to {LOCALITY_PART_MAX} characters out of a-z A-Z 0-9 . _ -"
)]
pub struct LocalityError {
    /// The text as given.
    pub value: String,
}

impl Locality {
    /// Whether the node is in this [area](is_area).
    pub fn is_within(&self, area: &str) -> bool {
        let mut parts = [&self.region, &self.dc, &self.rack].into_iter();
        area.split('/').all(|part| parts.next().is_some_and(|own| own == part))
    }

    /// The data centre, as `min.insync.dcs` counts them.
    pub fn data_centre(&self) -> (&str, &str) {
        (&self.region, &self.dc)
    }
}

/// A data centre, written as `region/dc`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct DataCentre {
    /// Region, for example `eu`.
    pub region: String,
    /// Data centre within the region.
    pub dc: String,
}

/// Why a text does not name a data centre.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "data centre {value:?} is not region/dc: two parts of 1 to {LOCALITY_PART_MAX} characters out of a-z A-Z 0-9 . _ -"
)]
pub struct DataCentreError {
    /// The text as given.
    pub value: String,
}

impl DataCentre {
    /// The data centre of a node.
    pub fn of(locality: &Locality) -> Self {
        Self { region: locality.region.clone(), dc: locality.dc.clone() }
    }

    /// Whether a node with this locality is in the data centre.
    pub fn contains(&self, locality: &Locality) -> bool {
        self.region == locality.region && self.dc == locality.dc
    }
}

impl fmt::Display for DataCentre {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.region, self.dc)
    }
}

impl FromStr for DataCentre {
    type Err = DataCentreError;

    fn from_str(value: &str) -> Result<Self, DataCentreError> {
        match value.split_once('/') {
            Some((region, dc)) if is_part(region) && is_part(dc) => {
                Ok(Self { region: region.to_owned(), dc: dc.to_owned() })
            }
            _ => Err(DataCentreError { value: value.to_owned() }),
        }
    }
}

/// Whether the text names a region, a data centre or a rack: `region`, `region/dc` or `region/dc/rack`.
pub fn is_area(text: &str) -> bool {
    text.split('/').count() <= 3 && text.split('/').all(is_part)
}

fn is_part(part: &str) -> bool {
    !part.is_empty()
        && part.len() <= LOCALITY_PART_MAX
        && part.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
}

impl fmt::Display for Locality {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.region, self.dc, self.rack)
    }
}

impl FromStr for Locality {
    type Err = LocalityError;

    fn from_str(value: &str) -> Result<Self, LocalityError> {
        let error = || LocalityError { value: value.to_owned() };
        let parts: Vec<&str> = value.split('/').collect();
        match parts.as_slice() {
            [region, dc, rack] if [region, dc, rack].into_iter().all(|part| is_part(part)) => {
                Ok(Self { region: (*region).to_owned(), dc: (*dc).to_owned(), rack: (*rack).to_owned() })
            }
            _ => Err(error()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_prints_the_same_path() {
        let locality: Locality = "eu/dc1/r-1".parse().expect("a legal path");
        assert_eq!(locality.to_string(), "eu/dc1/r-1");
        assert_eq!(locality.data_centre(), ("eu", "dc1"));
    }

    #[test]
    fn an_area_contains_the_localities_that_begin_with_its_whole_parts() {
        let locality: Locality = "eu/dc1/r1".parse().expect("a legal path");
        assert!(["eu", "eu/dc1", "eu/dc1/r1"].into_iter().all(|area| is_area(area) && locality.is_within(area)));
        assert!(!["e", "eu/dc", "eu/dc1/r2", "eu/dc1/r1/x"].into_iter().any(|area| locality.is_within(area)));
        assert_eq!("eu/dc1".parse(), Ok(DataCentre::of(&locality)));
        assert!(["eu", "eu/", "eu/dc1/r1"].into_iter().all(|bad| bad.parse::<DataCentre>().is_err()));
    }

    #[test]
    fn refuses_what_is_not_three_legal_parts() {
        for bad in ["", "a", "a/b", "a/b/", "a/b/c/d", "a/b c/d", "a/../c\0"] {
            assert!(bad.parse::<Locality>().is_err(), "{bad:?}");
        }
    }
}
